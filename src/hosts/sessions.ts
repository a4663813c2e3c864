/** The sessions of the running command. It has one with each host, however often its operations open the cluster. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { isAbsolute, join } from 'node:path';
import { createInterface } from 'node:readline';

import type { NodeConfig } from '../api/config/config.js';
import type { ClusterPlace } from '../api/directory/cluster.js';
import { escapeControls } from '../lib/one-line.js';
import { Channel } from './channel.js';
import { hasOwnPart } from './hosted.js';
import { isHere } from './launch.js';
import { HostSession } from './session.js';
import { serveWords, startHostProgram, startOn, startSsh } from './ssh.js';
import { hostedClusters } from './unit.js';

/** As vm-lock.ts describes these. */
interface HeldLock {
  admit(session: HostSession): Promise<string | undefined>;
  confirm(): Promise<void>;
  release(): Promise<void>;
}

export interface CommandScope {
  /** As other operators see it while it holds a lock, such as `disk move`. */
  readonly command: string;
  readonly say: (line: string) => void;
  readonly sessions: Map<string, HostSession>;
  lock: HeldLock | null;
}

const scopes = new AsyncLocalStorage<CommandScope>();

export const sayOnStderr = (line: string): void => void process.stderr.write(`${escapeControls(line)}\n`);

/** undefined: the caller is no command. */
export function currentCommand(): CommandScope | undefined {
  return scopes.getStore();
}

export function asCommand<Result>(command: string, say: CommandScope['say'], work: () => Result): Result {
  return scopes.run({ command, say, sessions: new Map(), lock: null }, work);
}

/** The host may be this machine. */
export function sessionWith(destination: string): HostSession {
  return shared(destination, () => new Channel(destination, startOn(destination, serveWords)));
}

/** With the host of a member. */
export function sessionOf(place: ClusterPlace, node: NodeConfig): HostSession {
  const { ssh } = node;
  if (ssh === null) return localSession(place.directory);
  if (hasOwnPart(place.config, node)) return localSession(join(hostedClusters, place.config.cluster));
  // Only a node with an address of this machine can be this machine, and that test is the cheaper one.
  return isHere(node) ? sessionWith(ssh) : shared(ssh, () => new Channel(ssh, startSsh(ssh, serveWords)));
}

/** Steps on this machine run in another process too, so that a command that is suspended or killed leaves none half done. */
export function localSession(directory: string): HostSession {
  const say = currentCommand()?.say ?? sayOnStderr;
  return shared(directory, () => {
    const channel = new Channel('this machine', startHostProgram(['serve', directory]));
    createInterface(channel.diagnostics).on('line', say);
    return channel;
  });
}

/** So that no process of the command outlives it on this machine. */
export async function finishLocalSessions(): Promise<void> {
  const sessions = [...(currentCommand()?.sessions ?? [])];
  await Promise.all(sessions.filter(([key]) => isAbsolute(key)).map(([, session]) => session.finish()));
}

function shared(key: string, connect: () => Channel): HostSession {
  const scope = currentCommand();
  if (scope === undefined) return new HostSession(key, connect);
  return scope.sessions.getOrInsertComputed(key, () =>
    Object.assign(new HostSession(key, connect), {
      fence: async (session: HostSession) => scope.lock?.admit(session),
    }),
  );
}

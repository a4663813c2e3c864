/** Reads a replica on another host, by `falcon backup --stream` over ssh. */
import { Readable } from 'node:stream';
import type { Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';

import { endOfSsh, startSsh } from '../../hosts/ssh.js';
import type { Ssh } from '../../hosts/ssh.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError, messageOf, remoteError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { keepTail } from '../../lib/processes.js';

export interface RemoteRead {
  readonly ssh: string;
  readonly words: readonly string[];
  /** For the command's standard input. */
  readonly input: string | AsyncIterable<string>;
}

/** Errors: BACKUP_REFUSED, BACKUP_FAILED, HOST_UNREACHABLE, INTERRUPTED. */
export async function readThere(
  { ssh, words, input }: RemoteRead,
  sink: Writable,
  interrupt: Interrupt,
): Promise<void> {
  const child = startSsh(ssh, words);
  pipeline(Readable.from(input), child.stdin).catch(() => undefined);
  const ended = endOfCommand(ssh, child);
  const watch = setInterval(() => interrupt.signal !== null && child.kill(), bounds.pollMs);
  // The other side removes its snapshot when its output is closed.
  sink.once('close', () => [child.stdout, child.stdin].forEach((stream) => stream.destroy()));
  await pipeline(child.stdout, sink, { end: false }).catch(() => child.stdout.destroy());
  const failure = await ended;
  clearInterval(watch);
  interrupt.check();
  if (failure !== null) throw failure;
}

/** Resolves with why a `falcon` command over ssh has failed, or null. */
export function endOfCommand(ssh: string, child: Ssh): Promise<FalconError | null> {
  const stderr = keepTail(child.stderr);
  return new Promise((resolve) => {
    child.once('error', (error) => resolve(new FalconError('HOST_UNREACHABLE', messageOf(error))));
    child.once('close', (code) => resolve(code === 0 ? null : failureThere(ssh, code, stderr())));
  });
}

function failureThere(ssh: string, code: number | null, stderr: string): FalconError {
  if (code === exitCodes.usage && /--help lists/.test(stderr))
    return new FalconError(
      'BACKUP_REFUSED',
      `Falcon on ${ssh} is too old for this kind of backup; upgrade it`,
    );
  const [, name, message = ''] = /^falcon: ([A-Z_]+): (.*)$/m.exec(stderr) ?? [];
  if (name === undefined) return endOfSsh(ssh, code, stderr);
  const { code: own, detail } = remoteError(name, message);
  const otherwise = code === exitCodes.failure ? 'BACKUP_FAILED' : 'BACKUP_REFUSED';
  return new FalconError(own === 'BACKUP_INVALID' || own === 'USAGE' ? own : otherwise, `${ssh}: ${detail}`);
}

/**
 * A host's part of a VM's lock: a kernel lock on `command.lock` in the cluster's directory, so it ends with the process that
 * holds it. The file names the command, and whoever has broken the lock.
 */
import { existsSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { hostname, userInfo } from 'node:os';
import { join } from 'node:path';

import * as z from 'zod';

import { takeLock, type Lock } from '../adapters/lock.js';
import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';
import { orNull } from '../lib/optional-file.js';
import { findOwn, signalProcess } from '../lib/process-identity.js';
import { hasOpen } from '../lib/processes.js';
import { waitUntil } from '../lib/time.js';

const label = z.string().max(bounds.logLineMaxChars);

export const holderSchema = z.object({
  id: z.uuid().describe('Of this acquisition of the lock.'),
  command: label.describe('Such as `disk move`.'),
  user: label.describe('Who runs it.'),
  machine: label.describe('Where it runs.'),
  pid: z.int().describe('Its process there.'),
  since: z.iso.datetime().describe('When it has asked for the lock.'),
});
export type Holder = z.infer<typeof holderSchema>;

const recordSchema = z.object({ holder: holderSchema, brokenBy: holderSchema.optional() });
type LockRecord = z.infer<typeof recordSchema>;

export function newHolder(command: string): Holder {
  const user = process.env['SUDO_USER'] ?? orNull(() => userInfo().username) ?? `user ${process.getuid?.()}`;
  const since = new Date().toISOString();
  return { id: crypto.randomUUID(), command, user, machine: hostname(), pid: process.pid, since };
}

/** null: the holder has not been able to record itself. */
export function holderText(holder: Holder | null): string {
  if (holder === null) return 'another command';
  const { command, user, machine, pid, since } = holder;
  const details = `${user} on ${machine}, process ${pid}, since ${since.replace(/\.\d+/, '')}`;
  return `${['falcon', command].join(' ')} (${details})`;
}

export class LockFile {
  readonly directory: string;
  private readonly path: string;

  /** `directory`: the cluster's, with symbolic links resolved. */
  constructor(directory: string) {
    this.directory = directory;
    this.path = join(directory, 'command.lock');
  }

  get hasCluster(): boolean {
    return existsSync(join(this.directory, 'falcon.json'));
  }

  /** It outlasts the lock. null: there is none, or the volume had no room for it. */
  get record(): LockRecord | null {
    try {
      return recordSchema.parse(JSON.parse(readFileSync(this.path, 'utf8')));
    } catch {
      return null;
    }
  }

  /** For a lock that is held: it was broken, and its session has outlived the time after which that kills it. */
  get isStuck(): boolean {
    return (
      this.record?.brokenBy !== undefined && Date.now() - statSync(this.path).mtimeMs > 2 * bounds.lockBreakMs
    );
  }

  /** null: it is held. Errors: LOCK_UNUSABLE. */
  take(holder: Holder): Lock | null {
    const lock = takeLock(this.path, { anyOwner: true });
    if (lock !== null) this.write({ holder });
    return lock;
  }

  /** Asks the holder's session to end the lock. It takes no further step. */
  revoke(brokenBy: Holder): void {
    const { record } = this;
    if (record !== null && record.brokenBy === undefined) this.write({ ...record, brokenBy });
  }

  /** Also kills a session that hangs. Returns whose lock it was; undefined: it was free. Errors: STOP_FAILED. */
  async break(by: Holder): Promise<Holder | null | undefined> {
    if (!this.hasCluster || this.isFree()) return undefined;
    const holder = this.record?.holder ?? null;
    const isOver = (): Promise<boolean> =>
      waitUntil(() => (this.record?.holder.id ?? holder?.id) !== holder?.id || this.isFree(), {
        timeoutMs: bounds.lockBreakMs,
        everyMs: bounds.pollMs,
      });
    this.revoke(by);
    if (await isOver()) return holder;
    const matches = (_args: readonly string[], pid: number): boolean =>
      pid !== process.pid && hasOpen(pid, this.path);
    for (const session of findOwn({ owner: 'operator', program: 'node', matches }))
      signalProcess(session, 'SIGKILL');
    if (await isOver()) return holder;
    throw new FalconError('STOP_FAILED', `the process that holds ${this.path} outlives SIGKILL`);
  }

  private isFree(): boolean {
    const lock = takeLock(this.path, { anyOwner: true });
    lock?.release();
    return lock !== null;
  }

  /** A full volume must not keep a VM from being stopped. */
  private write(record: LockRecord): void {
    orNull(() => writeFileSync(this.path, JSON.stringify(record)));
  }
}

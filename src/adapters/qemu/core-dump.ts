/**
 * Dumps a guest's memory as a core file for debuggers. QEMU's user cannot reach Falcon's paths, so QEMU
 * inherits the file and writes it on request. The file is renamed once it holds a dump.
 */
import { fchownSync, openSync, readdirSync, renameSync, rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import type { QmpClient } from './qmp.js';

const unused = 'core.unused';
const isCore = /^core-\d/;
const pollMs = 100;
/** A reserve for the log, which is usually on the same disk. */
const moreBytes = 1024 * 1024 * 1024;

export interface CoreOptions {
  readonly qmp: QmpClient;
  /** Of the file in QEMU. */
  readonly childFd: number;
  readonly ramBytes: number;
  /** At the addresses that the guest's kernel uses. */
  readonly paged: boolean;
  readonly limitMs: number;
}

/** The descriptor of the file that QEMU inherits. `user`: who opens it in QEMU; null: the same as here. Errors: those of the file system. */
export function openCore(directory: string, user: number | null): number {
  const fd = openSync(join(directory, unused), 'w+', 0o600);
  if (user !== null) fchownSync(fd, user, user);
  return fd;
}

export class CoreDump {
  private readonly directory: string;
  private path: string;

  constructor(directory: string) {
    this.directory = directory;
    this.path = join(directory, unused);
  }

  /** Returns the file's path. Errors: GUEST_WRONG_STATE if there is no room or no time, QMP_FAILED. */
  async write({ qmp, childFd, ramBytes, paged, limitMs }: CoreOptions): Promise<string> {
    const until = monotonicMs() + limitMs;
    const { bavail, bsize } = statfsSync(this.directory);
    if (bavail * bsize < ramBytes + moreBytes)
      throw new FalconError(
        'GUEST_WRONG_STATE',
        `no room in ${this.directory} for ${ramBytes} bytes of memory`,
      );
    const protocol = `file:/proc/self/fd/${childFd}`;
    await qmp.execute('dump-guest-memory', { paging: paged, protocol, detach: true });
    for (;;) {
      const { status } = (await qmp.execute('query-dump')) as { status?: unknown };
      if (status === 'completed') break;
      if (status !== 'active') throw new FalconError('QMP_FAILED', `writing the core is ${String(status)}`);
      if (monotonicMs() >= until)
        throw new FalconError('GUEST_WRONG_STATE', `writing its memory takes longer than ${limitMs} ms`);
      await sleep(pollMs);
    }
    if (this.path.endsWith(unused)) this.name();
    return this.path;
  }

  /** The newest are kept. */
  private name(): void {
    const path = join(this.directory, `core-${new Date().toISOString().replaceAll(/[-:]|\..*/g, '')}`);
    renameSync(this.path, path);
    this.path = path;
    const cores = readdirSync(this.directory).filter((name) => isCore.test(name));
    for (const old of cores.sort().slice(0, -bounds.coresKept))
      rmSync(join(this.directory, old), { force: true });
  }

  close(): void {
    if (this.path.endsWith(unused)) rmSync(this.path, { force: true });
  }
}

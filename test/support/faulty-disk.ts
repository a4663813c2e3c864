/** A block device for one test whose errors and speed the test chooses: a loop device on a file that an NBD server has behind it. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { existsSync, mkdirSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { waitUntil } from '../../src/lib/time.js';
import { run } from './network.js';

interface Test {
  teardown(handler: () => void): void;
}

/** null: it can be made here. */
export function whyNoFaultyDisk(): string | null {
  for (const program of ['nbdkit', 'nbdfuse', 'losetup'])
    if (run('which', program).status !== 0) return `there is no ${program}`;
  if (!existsSync('/dev/fuse')) return 'there is no /dev/fuse';
  return run('losetup', '-f').status === 0 ? null : 'there are no loop devices';
}

export class FaultyDisk {
  /** Of the block device. */
  readonly path: string;
  private readonly broken: string;
  private readonly rate: string;
  private readonly server: ChildProcess;

  private constructor(path: string, directory: string, server: ChildProcess) {
    this.server = server;
    this.path = path;
    this.broken = join(directory, 'broken');
    this.rate = join(directory, 'rate');
  }

  static async make(t: Test, directory: string, bytes: number): Promise<FaultyDisk> {
    mkdirSync(directory, { recursive: true });
    const [image, socket, mount] = ['image', 'socket', 'mount'].map((name) => join(directory, name)) as [
      string,
      string,
      string,
    ];
    writeFileSync(image, '');
    truncateSync(image, bytes);
    mkdirSync(mount);
    writeFileSync(join(directory, 'rate'), '100G');
    const started: ChildProcess[] = [];
    let device = '';
    t.teardown(() => {
      if (device !== '') run('losetup', '-d', device);
      run('umount', '--lazy', mount);
      for (const child of started.reverse()) child.kill('SIGKILL');
      rmSync(directory, { recursive: true, force: true });
    });
    const start = (file: string, ...args: string[]): void => {
      started.push(spawn(file, args, { stdio: 'ignore' }));
    };
    const faults = [`error-file=${join(directory, 'broken')}`, `rate-file=${join(directory, 'rate')}`];
    const server = ['-f', '-U', socket, '--filter=error', '--filter=rate', 'file', image];
    start('nbdkit', ...server, 'error=EIO', 'error-rate=100%', 'rate=100G', ...faults);
    await there(socket);
    start('nbdfuse', mount, `nbd+unix:///?socket=${socket}`);
    const file = join(mount, 'nbd');
    await there(file);
    device = execFileSync('losetup', ['--show', '-f', file], { encoding: 'utf8' }).trim();
    return new FaultyDisk(device, directory, started[0]!);
  }

  /** No request completes while `work` runs. */
  async hangDuring(work: () => Promise<void>): Promise<void> {
    this.server.kill('SIGSTOP');
    await work().finally(() => this.server.kill('SIGCONT'));
  }

  /** Nothing can be read or written any more. */
  fail(): void {
    writeFileSync(this.broken, '');
  }

  /** It works again, and is fast. */
  mend(): void {
    rmSync(this.broken, { force: true });
    writeFileSync(this.rate, '100G');
  }

  slowDown(bytesPerSecond: number): void {
    writeFileSync(this.rate, String(8 * bytesPerSecond));
  }
}

async function there(path: string): Promise<void> {
  if (!(await waitUntil(() => Promise.resolve(existsSync(path)), { timeoutMs: 60_000, everyMs: 20 })))
    throw new Error(`no ${path}`);
}

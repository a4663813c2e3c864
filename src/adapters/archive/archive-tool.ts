/** qemu-img and qemu-nbd as child processes of a backup. */
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { orNull } from '../../lib/optional-file.js';
import { keepTail, says } from '../../lib/processes.js';
import { sleep, waitUntil } from '../../lib/time.js';

export const watchEveryMs = 100;

/** Errors: BACKUP_REFUSED. */
export function requireBackupTools(): void {
  if (says('qemu-img', '--version') === null)
    throw new FalconError('BACKUP_REFUSED', 'qemu-img is missing: install the package qemu-utils');
}

export class BackupTool {
  private readonly child: ChildProcess;
  /** Resolves with why it failed, or null. */
  private readonly ended: Promise<string | null>;

  /** It dies with this process. It has its own session, so that ctrl-Z cannot suspend a server that the guest waits for. */
  constructor(program: string, args: readonly string[], onOutput: (text: string) => void = () => undefined) {
    const child = spawn('setpriv', ['--pdeathsig', 'KILL', program, ...args], {
      stdio: ['ignore', 'pipe', 'pipe'],
      detached: true,
    });
    const errors = keepTail(child.stderr);
    child.stdout.setEncoding('utf8').on('data', onOutput);
    this.child = child;
    this.ended = new Promise((resolve) => {
      child.once('error', (error) => resolve(messageOf(error)));
      child.once('close', (code, signal) =>
        resolve(code === 0 ? null : errors().trim() || `${program} ended with ${code ?? signal}`),
      );
    });
  }

  get pid(): number | undefined {
    return this.child.pid;
  }

  get running(): boolean {
    return this.child.exitCode === null && this.child.signalCode === null;
  }

  /** Waits for its exit, and calls `watch` meanwhile. Errors: BACKUP_FAILED; what `watch` throws, which kills it. */
  async finish(watch: () => Promise<void> | void = () => undefined): Promise<void> {
    using _ = onExit(() => this.kill());
    for (;;) {
      const failure = await Promise.race([this.ended, sleep(watchEveryMs)]);
      if (failure === null) return;
      if (typeof failure === 'string') throw new FalconError('BACKUP_FAILED', failure);
      await watch();
    }
  }

  kill(): void {
    this.child.kill('SIGKILL');
  }
}

/** qemu-nbd for an image, once it listens. It exits with its first client. Errors: BACKUP_FAILED. */
export async function serveImage(
  image: string,
  socket: string,
  options: readonly string[],
  format = 'qcow2',
): Promise<BackupTool> {
  const server = new BackupTool('qemu-nbd', [`--format=${format}`, ...options, '--socket', socket, image]);
  const settled = (): boolean => (existsSync(socket) && !isOnlyBound(socket)) || !server.running;
  if (!(await waitUntil(settled, { timeoutMs: bounds.backupServerMs, everyMs: bounds.pollMs }))) {
    server.kill();
    throw new FalconError('BACKUP_FAILED', 'qemu-nbd did not start in time');
  }
  if (!server.running) await server.finish();
  return server;
}

/** A socket's file exists before it listens. A trial connection would be the server's only client. */
function isOnlyBound(socket: string): boolean {
  const [flagsColumn, listening] = [3, '00010000'];
  const rows = orNull(() => readFileSync('/proc/self/net/unix', 'utf8'))?.split('\n') ?? [];
  const row = rows.find((one) => one.endsWith(` ${socket}`));
  return row !== undefined && row.split(' ')[flagsColumn] !== listening;
}

/** The daemon's end of its beacon (main.ts). One serves all runs of the replica in this process. */
import { spawn } from 'node:child_process';
import type { Socket } from 'node:net';
import { fileURLToPath } from 'node:url';

import { messageOf } from '../../lib/errors.js';
import { outsideJobs, type Warn } from '../../lib/side-job.js';
import type { Instruction } from './instruction.js';

const program = fileURLToPath(new URL('main.js', import.meta.url));
/** It is idle nearly always, so only its size matters. */
const nodeOptions = ['--jitless', '--single-threaded', '--v8-pool-size=1', '--max-semi-space-size=1'];

export class Beacon {
  private readonly directory: string;
  private readonly warn: Warn;
  /** null: the process has not been started, or has ended. */
  private input: Socket | null = null;
  private hasWarned = false;

  /** `directory`: the replica's. */
  constructor(directory: string, warn: Warn) {
    this.directory = directory;
    this.warn = warn;
  }

  /** Starts the process if there is none. Never blocks: a beacon that does not read misses instructions. */
  instruct(instruction: Instruction): void {
    // The process outlasts the caller's job, which it must not keep in memory.
    this.input ??= outsideJobs(() => this.start());
    if (this.input.writableLength === 0) this.input.write(`${JSON.stringify(instruction)}\n`);
  }

  private start(): Socket {
    // Signals to the daemon's process group must not reach it.
    const child = spawn(process.execPath, [...nodeOptions, program, this.directory], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
      cwd: '/',
    });
    child.once('error', (error) => this.ended(messageOf(error)));
    child.once('exit', (code, signal) => this.ended(`it has ended with ${code ?? signal}`));
    child.unref();
    const input = child.stdin as Socket;
    return input.on('error', () => undefined).unref();
  }

  private ended(why: string): void {
    this.input?.destroy();
    this.input = null;
    if (!this.hasWarned)
      this.warn(`the beacon that shows this host's guest to its peers is restarted: ${why}`);
    this.hasWarned = true;
  }
}

/** Runs commands in the soft-RoCE test bed, and reads the TAP that a native test program prints there. */
import { spawn } from 'node:child_process';
import { join } from 'node:path';

import type { TimingConfig } from '../../src/api/config/config.js';
import { repositoryRoot } from '../../src/lib/root.js';

export const bedScript = join(repositoryRoot, 'cluster/softroce/run');

/** An emulated machine stands still for hundreds of milliseconds when its host is busy. */
export const emulatedTiming: TimingConfig = {
  heartbeatMs: 100,
  leaseMs: 3000,
  driftMarginMs: 50,
  electionTimeoutMinMs: 4000,
  electionTimeoutMaxMs: 7000,
  retryMs: 100,
  stallMs: 10_000,
};

export interface BedRun {
  /** Exit code, or the signal that ended it. */
  readonly ended: number | string;
  readonly stdout: string;
  readonly stderr: string;
}

export interface RunOptions {
  readonly timeoutMs: number;
  readonly onLine?: (line: string) => void;
}

export function runBed(args: readonly string[], options: RunOptions): Promise<BedRun> {
  return runProgram(bedScript, args, options);
}

export function runProgram(program: string, args: readonly string[], options: RunOptions): Promise<BedRun> {
  return new Promise((resolve, reject) => {
    // SIGTERM, so that it takes the machine down with it.
    const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'], timeout: options.timeoutMs });
    let stdout = '';
    let stderr = '';
    let lineStart = 0;
    child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
      stdout += chunk;
      for (let end = stdout.indexOf('\n', lineStart); end >= 0; end = stdout.indexOf('\n', lineStart)) {
        options.onLine?.(stdout.slice(lineStart, end));
        lineStart = end + 1;
      }
    });
    child.stderr.setEncoding('utf8').on('data', (chunk: string) => (stderr += chunk));
    child.once('error', reject);
    child.once('close', (code, signal) => {
      resolve({ ended: code ?? signal ?? 'unknown', stdout, stderr });
    });
  });
}

export interface TapPoint {
  readonly name: string;
  readonly ok: boolean;
  /** Why it did not run; empty: it ran. */
  readonly skipped: string;
  /** What the program said before it: failed checks, numbers to look at. */
  readonly comments: readonly string[];
}

/** Takes a test program's output line by line. */
export class TapReader {
  readonly points: TapPoint[] = [];
  planned: number | null = null;
  #comments: string[] = [];

  /** The test point that `line` completes. */
  take(line: string): TapPoint | null {
    const point = /^(not )?ok \d+ - (.*?)(?: # SKIP (.*))?$/.exec(line);
    const plan = /^1\.\.(\d+)$/.exec(line);
    if (plan !== null) this.planned = Number(plan[1]);
    else if (line.startsWith('# ')) this.#comments.push(line.slice(2));
    if (point === null) return null;
    const one: TapPoint = {
      name: point[2] ?? '',
      ok: point[1] === undefined,
      skipped: point[3] ?? '',
      comments: this.#comments,
    };
    this.#comments = [];
    this.points.push(one);
    return one;
  }
}

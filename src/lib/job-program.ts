/** Runs an operator's program for a side job, with a time limit and bounded output. */
import { spawn } from 'node:child_process';
import { writeFile } from 'node:fs/promises';

import { bounds } from './bounds.js';
import { messageOf } from './errors.js';
import { signal, withoutReadAhead } from './processes.js';
import type { SideJob } from './side-job.js';

export interface ProgramOptions {
  readonly limitMs: number;
  readonly env?: NodeJS.ProcessEnv;
}

export interface ProgramFailure {
  /** It ended by itself, with a status other than 0. */
  readonly exited: boolean;
  /** The end of its standard error follows the first line. */
  readonly detail: string;
}

/** null: it succeeded. At its limit it is killed with its process group, and not waited for. */
export function runProgram(
  job: SideJob,
  command: readonly string[],
  { limitMs, env = process.env }: ProgramOptions,
): Promise<ProgramFailure | null> {
  const [program = '', ...args] = command;
  return new Promise((resolve) => {
    const child = withoutReadAhead(() =>
      spawn(program, args, { env, stdio: ['ignore', 'ignore', 'pipe'], detached: true }),
    );
    child.on('error', (error) => resolve({ exited: false, detail: messageOf(error) }));
    const { pid } = child;
    if (pid === undefined) return;
    // It must not inherit the daemon's protection from the OOM killer. It may have ended already.
    writeFile(`/proc/${pid}/oom_score_adj`, '0').catch(() => undefined);
    let errors = '';
    job.read(child.stderr, (chunk) => (errors = (errors + chunk.toString()).slice(-bounds.logLineMaxChars)));
    const end = (): void => {
      clearTimeout(deadline);
      child.stderr.destroy();
      const { exitCode, signalCode } = child;
      const hangs = exitCode === null && signalCode === null;
      const what = hangs ? `Command timed out after ${limitMs} ms` : 'Command failed';
      const detail = `${what}: ${command.join(' ')}\n${errors}`;
      resolve(exitCode === 0 ? null : { exited: exitCode !== null, detail });
      if (hangs) signal(-pid, 'SIGKILL');
    };
    const deadline = setTimeout(end, limitMs);
    child.once('close', end);
  });
}

/** Runs `falcon points status` in a child, so that hung storage or a silent machine blocks no caller. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { FalconError, remoteError } from '../../lib/errors.js';
import { withoutReadAhead } from '../../lib/processes.js';
import { repositoryRoot } from '../../lib/root.js';
import { type RepositoryState, repositoryStateSchema, type StateRequest } from './repository-state.js';

export interface AskOptions {
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
  /** The ssh destination of a host that mounts the directory. */
  readonly host?: string | null;
}

/** Errors: HOST_UNREACHABLE if there is no answer in time, and those of the command. */
export function askRepository(
  target: string,
  request: StateRequest,
  { timeoutMs = bounds.repositoryAnswerMs, signal, host = null }: AskOptions = {},
): Promise<RepositoryState> {
  const falcon = [process.execPath, join(repositoryRoot, 'dist/src/cli/main.js')];
  const words = ['points', 'status', target, '--json', `--request=${JSON.stringify(request)}`];
  const launcher = ['--pdeathsig', 'KILL', 'choom', '-n', '0', '--'];
  return new Promise((resolve, reject) => {
    const child = withoutReadAhead(() =>
      execFile(
        'setpriv',
        [...launcher, ...falcon, ...words, ...(host === null ? [] : [`--via=${host}`])],
        { killSignal: 'SIGKILL', ...(signal && { signal }) },
        (error, out, errors) => {
          clearTimeout(late);
          const state = error === null ? parseState(out) : null;
          if (state !== null) return resolve(state);
          const [, code, message = ''] = /^falcon: ([A-Z_]+): (.*)$/m.exec(errors) ?? [];
          reject(code === undefined ? silence(target) : remoteError(code, message));
        },
      ),
    );
    // A process that waits for dead storage may outlive SIGKILL.
    const late = setTimeout(() => {
      child.kill('SIGKILL');
      for (const stream of child.stdio) stream?.destroy();
      child.unref();
      reject(silence(target));
    }, timeoutMs);
  });
}

function silence(target: string): FalconError {
  return new FalconError('HOST_UNREACHABLE', `${target} does not answer`);
}

/** A login shell may print something first. null: `out` has no state. */
export function parseState(out: string): RepositoryState | null {
  try {
    return repositoryStateSchema.parse(JSON.parse(/\{"id":.*\}$/m.exec(out)?.[0] ?? ''));
  } catch {
    return null;
  }
}

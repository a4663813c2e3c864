/** `falcon backup` as a child of the daemon, so that no copy runs on its event loop. It dies with the daemon. */
import { spawn } from 'node:child_process';
import { join } from 'node:path';

import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import { keepTail } from '../lib/processes.js';
import { repositoryRoot } from '../lib/root.js';

export interface JobOutcome {
  readonly ok: boolean;
  /** Its last line. */
  readonly detail: string;
}

export interface BackupJob {
  readonly ended: Promise<JobOutcome>;
  abort(): void;
}

export function startBackupJob(words: readonly string[]): BackupJob {
  const falcon = [process.execPath, join(repositoryRoot, 'dist/src/cli/main.js')];
  // Unlike the daemon it is the first to go when memory runs out.
  const launcher = ['--pdeathsig', 'KILL', 'choom', '-n', '0', '--'];
  const child = spawn('setpriv', [...launcher, ...falcon, 'backup', ...words], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const [out, errors] = [keepTail(child.stdout), keepTail(child.stderr)];
  const lastLine = (text: string): string =>
    text
      .trim()
      .split('\n')
      .at(-1)!
      .replace(/^falcon: /, '')
      .slice(0, bounds.logLineMaxChars);
  const abort = (): void => {
    child.kill();
    setTimeout(() => child.kill('SIGKILL'), bounds.backupAbortMs).unref();
  };
  const ended = new Promise<JobOutcome>((resolve) => {
    const end = (outcome: JobOutcome): void => {
      clearTimeout(silence);
      resolve(outcome);
    };
    // One that waits for dead storage may outlive even SIGKILL.
    const silence = setTimeout(() => {
      abort();
      end({ ok: false, detail: 'it hangs: check the target' });
    }, bounds.backupHangMs).unref();
    child.stderr.on('data', () => silence.refresh());
    child.once('error', (error) => end({ ok: false, detail: messageOf(error) }));
    child.once('close', (code, signal) => {
      const failure = signal === null ? lastLine(errors()) : `it was ended by ${signal}`;
      end({ ok: code === 0, detail: code === 0 ? lastLine(out()) : failure });
    });
  });
  return { ended, abort };
}

/** `falcon backup` and the snapshot worker as children of the daemon, so that no copy runs on its event loop. They die with it. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import type { Readable } from 'node:stream';

import * as z from 'zod';

import type { ArchiveFindings } from '../../guest/schedule.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { withoutReadAhead } from '../../lib/processes.js';
import { repositoryRoot } from '../../lib/root.js';
import type { SideJob } from '../../lib/side-job.js';

export interface JobOutcome {
  readonly ok: boolean;
  /** Its last line, or with `--json` its summary. */
  readonly detail: string;
  readonly findings?: ArchiveFindings;
}

const shortText = z.string().transform((text) => text.slice(0, bounds.logLineMaxChars));
const reportSchema = z.object({
  summary: shortText,
  warnings: z.array(shortText).transform((all) => all.slice(0, bounds.scheduleWarningsMax)),
  crashReason: shortText.nullable(),
  damaged: z.int().nonnegative(),
  verifiedAt: z.iso.datetime().nullable(),
});

/** Of a backup that has succeeded, from its output with `--json`. */
export function reportedOutcome(json: string): JobOutcome {
  try {
    const { summary, ...findings } = reportSchema.parse(JSON.parse(json));
    return { ok: true, detail: summary, findings };
  } catch {
    const warnings = ['its report cannot be read'];
    return {
      ok: true,
      detail: 'it is stored',
      findings: { warnings, crashReason: null, damaged: 0, verifiedAt: null },
    };
  }
}

export interface ArchiveJob {
  readonly ended: Promise<JobOutcome>;
  abort(): void;
}

export function refusedJob(detail: string): ArchiveJob {
  return { ended: Promise.resolve({ ok: false, detail }), abort: () => undefined };
}

/** A process that cannot be started is a backup that has failed. `job` reads its output. */
export function startArchiveJob(job: SideJob, words: readonly string[]): ArchiveJob {
  return start(job, { program: 'main', words: ['backup', ...words] });
}

/** `socket` becomes its descriptor 3. */
export function startSnapshotWorker(job: SideJob, input: string, socket?: Socket): ArchiveJob {
  return start(job, { program: 'snapshot-worker', words: [], input, socket });
}

interface Child {
  /** In src/cli. */
  readonly program: string;
  readonly words: readonly string[];
  readonly input?: string;
  readonly socket?: Socket | undefined;
}

function start(job: SideJob, child: Child): ArchiveJob {
  try {
    return spawnChild(job, child);
  } catch (error) {
    return refusedJob(messageOf(error).slice(0, bounds.logLineMaxChars));
  }
}

function tailOf(job: SideJob, stream: Readable, maxChars: number): () => string {
  let tail = '';
  job.read(stream, (chunk) => (tail = (tail + chunk.toString()).slice(-maxChars)));
  return () => tail;
}

function spawnChild(job: SideJob, { program, words, input, socket }: Child): ArchiveJob {
  const falcon = [process.execPath, join(repositoryRoot, `dist/src/cli/${program}.js`)];
  // Unlike the daemon it is the first to go when memory runs out.
  const launcher = ['--pdeathsig', 'KILL', 'choom', '-n', '0', '--'];
  const child = withoutReadAhead(() =>
    spawn('setpriv', [...launcher, ...falcon, ...words], {
      stdio: ['pipe', 'pipe', 'pipe', socket ?? 'ignore'],
    }),
  ) as ChildProcessWithoutNullStreams;
  // Without file descriptors it has no pipes, so the next line throws before its error arrives.
  child.on('error', () => undefined);
  child.stdin.on('error', () => undefined).end(input);
  const [out, errors] = [
    tailOf(job, child.stdout, bounds.adminLineMaxBytes),
    tailOf(job, child.stderr, bounds.logTailMaxBytes),
  ];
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
      if (code === 0 && words.includes('--json')) return end(reportedOutcome(out()));
      const failure = signal === null ? lastLine(errors()) : `it was ended by ${signal}`;
      end({ ok: code === 0, detail: code === 0 ? lastLine(out()) : failure });
    });
  });
  return { ended, abort };
}

/** Runs the external programs that read images and archives. No shell is involved. */
import { spawn } from 'node:child_process';

import { bounds } from '../lib/bounds.js';
import { errnoOf, messageOf } from '../lib/errors.js';
import { onExitAsync } from '../lib/on-exit.js';
import { keepTail } from '../lib/processes.js';
import type { StepStatus } from '../lib/step-status.js';
import type { Progress } from '../lib/progress.js';
import { refuse } from './refusal.js';

/** Each program with its Debian package. */
const packages = {
  'qemu-img': 'qemu-utils',
  gzip: 'gzip',
  xz: 'xz-utils',
  zstd: 'zstd',
  bzip2: 'bzip2',
  tar: 'tar',
  unzip: 'unzip',
  genisoimage: 'genisoimage',
  isoinfo: 'genisoimage',
  // The system's own, since one earlier in PATH may not see the system's packages.
  '/usr/bin/python3': 'python3-yaml',
} as const;

/** Of prlimit, if the program is missing. */
const notFoundExit = 127;

export interface ToolCall {
  readonly program: keyof typeof packages;
  readonly args: readonly string[];
  /** It cannot allocate more. Absent: no limit. */
  readonly memoryBytes?: number;
  /** Shown while the program runs; asked for again each time. */
  readonly status: () => StepStatus;
}

export interface ToolResult {
  /** null: a signal ended it. */
  readonly code: number | null;
  /** The first line of its error output, or how it ended. */
  readonly complaint: string;
}

/** Passes its output to `consume`. If that throws, the program is killed. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function streamTool(
  { program, args, memoryBytes, status }: ToolCall,
  progress: Progress,
  consume: (chunk: Buffer) => void,
): Promise<ToolResult> {
  progress.interrupt.check();
  const env = { PATH: process.env['PATH'], LC_ALL: 'C.UTF-8' };
  const limit = memoryBytes === undefined ? [] : ['prlimit', `--data=${memoryBytes}`, '--core=0'];
  const [command, ...words] = [...limit, program, ...args];
  const child = spawn(command!, words, { stdio: ['ignore', 'pipe', 'pipe'], env });
  const errors = keepTail(child.stderr);
  const ended = new Promise<number | null | Error>((resolve) => {
    child.once('error', resolve);
    child.once('close', resolve);
  });
  using _watch = setInterval(() => {
    if (progress.interrupt.signal === null) progress.report(status());
    else child.kill('SIGKILL');
  }, bounds.pollMs);
  await using _ = onExitAsync(async () => {
    child.kill('SIGKILL');
    await ended;
  });
  for await (const chunk of child.stdout) consume(chunk as Buffer);
  const code = await ended;
  progress.interrupt.check();
  if (errnoOf(code) === 'ENOENT' || code === notFoundExit)
    refuse(`${program} is missing: install the package ${packages[program]}`);
  if (code instanceof Error) refuse(`${program}: ${messageOf(code)}`, code);
  const [first = ''] = errors().trim().split('\n');
  return { code, complaint: first.trim() || `${program} ended with ${code ?? child.signalCode}` };
}

/** Collects its output. Errors: IMAGE_UNUSABLE, also if there is too much of it; INTERRUPTED. */
export async function runTool(
  call: Omit<ToolCall, 'status'> & { readonly status: () => string },
  progress: Progress,
): Promise<ToolResult & { readonly output: string }> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  const result = await streamTool(call, progress, (chunk) => {
    bytes += chunk.length;
    if (bytes > bounds.importListingMaxBytes)
      refuse(`${call.status()}: ${call.program} lists more than ${bounds.importListingMaxBytes} bytes`);
    chunks.push(chunk);
  });
  return { ...result, output: Buffer.concat(chunks).toString('utf8') };
}

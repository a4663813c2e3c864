/** Falcon's programs within this process, each with standard streams of its own. A child would cost more than its work. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { EventEmitter } from 'node:events';
import { PassThrough, Writable } from 'node:stream';
import { setImmediate as turn } from 'node:timers/promises';

import { runCommandLine } from '../../../src/cli/dispatch.js';
import type { Ssh } from '../../../src/hosts/ssh.js';
import { asFalconError, formatError } from '../../../src/lib/errors.js';
import type { Output } from '../../../src/operations/output.js';
import { setDate } from './clock.js';

export interface Streams {
  readonly stdin: PassThrough;
  readonly stdout: Writable;
}

/** Returns an exit code. */
export type Program = (streams: Streams, output: Output) => Promise<number>;

export const quiet: Output = { out: () => undefined, say: () => undefined };

const current = new AsyncLocalStorage<Streams>();
const running = new Set<Promise<unknown>>();

for (const name of ['stdin', 'stdout'] as const) {
  const real = Object.getOwnPropertyDescriptor(process, name)!;
  Object.defineProperty(process, name, { get: (): unknown => current.getStore()?.[name] ?? real.get!() });
}

/** `untilIdle` waits for it. */
export function track<Result>(work: Promise<Result>): Promise<Result> {
  const ended: Promise<unknown> = work.catch(() => undefined).then(() => running.delete(ended));
  running.add(ended);
  return work;
}

export async function untilIdle(): Promise<void> {
  do {
    await Promise.all(running);
    await turn();
  } while (running.size > 0);
}

export function commandLine(words: readonly string[], output: Output): Promise<number> {
  // No two points get the same name, however fast this machine is.
  if (words[0] === 'backup') setDate(Date.now() + 1000);
  return runCommandLine(words, output);
}

/** Returns the command's last line. Errors: those of the command. */
export async function falcon(words: readonly string[]): Promise<string> {
  let last = '';
  await commandLine(words, { ...quiet, out: (line) => void (last = line) });
  return last;
}

/** `isSession`: it runs until its input ends, so `untilIdle` waits for it only from then on. */
export function start(program: Program, isSession = false): Ssh {
  const [input, stdout, stderr] = [new PassThrough(), new PassThrough(), new PassThrough()];
  const pipeTo = (target: PassThrough): Writable =>
    new Writable({
      write(chunk: Buffer, _encoding, done) {
        if (!target.writable) return done(new Error('EPIPE'));
        target.write(Buffer.from(chunk));
        done();
      },
      destroy: (error, done) => [target.end(), done(error)],
    }).on('error', () => undefined);
  const [child, stdin] = [new EventEmitter(), pipeTo(input)];
  const streams = { stdin: input.on('error', () => undefined), stdout: pipeTo(stdout) };
  const output = {
    out: (line: string) => void streams.stdout.write(`${line}\n`),
    say: (line: string) => void stderr.write(`${line}\n`),
  };
  const ended = turn()
    .then(() => current.run(streams, () => program(streams, output)))
    .catch((error: unknown) => (output.say(formatError(error)), asFalconError(error).exit))
    .then(async (code) => {
      for (const stream of [streams.stdout, stderr]) stream.end();
      await turn();
      child.emit('close', code);
    });
  if (!isSession) void track(ended);
  const kill = (): void => void [stdin.destroy(), track(ended)];
  const ignore = (): void => undefined;
  return Object.assign(child, { stdin, stdout, stderr, kill, ref: ignore, unref: ignore }) as unknown as Ssh;
}

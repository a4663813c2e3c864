/**
 * A Falcon program that runs for this process, usually over ssh. Every protocol between machines uses one: it owns the
 * child, reads its output, and turns its end into a coded error.
 */
import { Socket } from 'node:net';
import type { Readable, Writable } from 'node:stream';

import { bounds } from '../lib/bounds.js';
import { ChunkReader } from '../lib/chunk-reader.js';
import { FalconError, messageOf, remoteError } from '../lib/errors.js';
import type { Interrupt } from '../lib/interrupt.js';
import { keepTail } from '../lib/processes.js';
import { endOfSsh, type Ssh } from './ssh.js';

export class Channel {
  readonly destination: string;
  readonly input: Writable;
  /** For a caller that passes it on. Others use `reader`. */
  readonly output: Readable;
  readonly diagnostics: Readable;
  /** Why the program has failed; null: it has exited with 0. */
  readonly ended: Promise<FalconError | null>;
  private readonly child: Ssh;
  private chunks: ChunkReader | undefined;

  /** `interrupt`: its signal ends the program. */
  constructor(destination: string, child: Ssh, interrupt?: Pick<Interrupt, 'signal'>) {
    this.destination = destination;
    this.child = child;
    ({ stdin: this.input, stdout: this.output, stderr: this.diagnostics } = child);
    // The end of the program explains a failed write.
    child.stdin.on('error', () => undefined);
    const stderr = keepTail(child.stderr);
    const watch = interrupt && setInterval(() => interrupt.signal !== null && child.kill(), bounds.pollMs);
    watch?.unref();
    this.ended = new Promise<FalconError | null>((resolve) => {
      child.once('error', (error) =>
        resolve(new FalconError('HOST_UNREACHABLE', messageOf(error), { cause: error })),
      );
      child.once('close', (code) => resolve(code === 0 ? null : failureOf(destination, code, stderr())));
    }).finally(() => clearInterval(watch));
  }

  get reader(): ChunkReader {
    return (this.chunks ??= new ChunkReader(this.output));
  }

  /** Whether this process stays alive for the program's sake. */
  setAwaited(isAwaited: boolean): void {
    const { child } = this;
    for (const one of [child, child.stdin, child.stdout, child.stderr])
      if (one === child || one instanceof Socket) (one as Socket)[isAwaited ? 'ref' : 'unref']();
  }

  /** The program notices the end of its input, and cleans up. */
  disconnect(): void {
    this.input.destroy();
    this.output.destroy();
  }

  abort(): void {
    this.disconnect();
    this.child.kill();
  }
}

function failureOf(destination: string, exitCode: number | null, stderr: string): FalconError {
  const [, code, message = ''] = /^falcon(?:-host)?: ([A-Z_]+): (.*)$/m.exec(stderr) ?? [];
  if (code === undefined) return endOfSsh(destination, exitCode, stderr);
  const error = remoteError(code, message);
  return new FalconError(error.code, `${destination}: ${error.detail}`);
}

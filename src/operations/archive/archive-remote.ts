/** Reads a replica on another host, by `falcon backup --stream` over ssh. */
import { Readable, type Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';

import { Channel } from '../../hosts/channel.js';
import { startSsh } from '../../hosts/ssh.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';

export interface RemoteRead {
  readonly ssh: string;
  readonly words: readonly string[];
  /** For the command's standard input. */
  readonly input: string | AsyncIterable<string>;
}

/** Errors: BACKUP_REFUSED, BACKUP_FAILED, HOST_UNREACHABLE, INTERRUPTED. */
export async function readThere(
  { ssh, words, input }: RemoteRead,
  sink: Writable,
  interrupt: Interrupt,
): Promise<void> {
  const channel = new Channel(ssh, startSsh(ssh, words), interrupt);
  pipeline(Readable.from(input), channel.input).catch(() => undefined);
  // The other side removes its snapshot when its output is closed.
  sink.once('close', () => channel.disconnect());
  await pipeline(channel.output, sink, { end: false }).catch(() => channel.output.destroy());
  const failure = await backupFailureOf(channel);
  interrupt.check();
  if (failure !== null) throw failure;
}

/** Resolves when a `falcon` command over ssh has ended: with its error as that of a backup, or with null. */
export async function backupFailureOf({ ended }: Pick<Channel, 'ended'>): Promise<FalconError | null> {
  const error = await ended;
  if (error === null || ['BACKUP_INVALID', 'USAGE', 'HOST_UNREACHABLE'].includes(error.code)) return error;
  return new FalconError(error.exit === exitCodes.failure ? 'BACKUP_FAILED' : 'BACKUP_REFUSED', error.detail);
}

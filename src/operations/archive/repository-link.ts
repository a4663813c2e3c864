/**
 * A repository on another machine, by `falcon points receive` over ssh. That writes lines of JSON: first the repository's id and base,
 * then progress and the digests for deltas, and last the result. Its input is the backup stream, or nothing if the sender only checks.
 */
import { once } from 'node:events';
import { PassThrough, type Readable, type Writable } from 'node:stream';

import * as z from 'zod';

import { requireBackupTools } from '../../adapters/archive/archive-tool.js';
import { qcow2Writer } from '../../adapters/archive/image-writer.js';
import { consistencies } from '../../api/archive/manifest.js';
import type { ArchiveTarget } from '../../api/archive/target.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import type { Output } from '../output.js';
import { backupFailureOf } from './archive-remote.js';
import { retentionWords, startAtRepository } from './point-commands.js';
import { digestsAsJson, digestsSchema } from './digest-channel.js';
import { noticeSchema, relayNotice, remoteContext } from './remote-notices.js';
import {
  baseSchema,
  openRepository,
  type OpenRepository,
  type Received,
  type RepositoryOrder,
} from './repository.js';
import type { Context } from './verifier.js';

/** A login shell may print something, too. */
const prefix = 'falcon-repository ';

const messageSchema = noticeSchema.extend({
  opened: z
    .object({
      id: z.string(),
      base: baseSchema.nullable(),
      hasFreed: z.boolean(),
      // Release 0.4.0 omits it.
      freeBytes: z.number().nullable().default(null),
      // Release 0.4.0 reads it.
      takesDeltas: z.literal(true),
    })
    .optional(),
  chunk: digestsSchema.optional(),
  received: z
    .object({
      files: z.array(z.string()),
      node: z.string(),
      consistency: z.enum(consistencies),
      incremental: z.boolean(),
      readBytes: z.number().nullable(),
      bytes: z.number().nullable(),
      pruned: z.int(),
      crashReason: z.string().nullable(),
      damaged: z.int(),
      verifiedAt: z.string().nullable(),
    })
    .optional(),
});
type Message = z.infer<typeof messageSchema>;

/** `host`: as in `RepositoryPlace`. Errors: those of openRepository, HOST_UNREACHABLE. */
export async function openTarget(
  { host = null, ...target }: ArchiveTarget & { readonly host?: string | null | undefined },
  order: RepositoryOrder,
  { work, warn }: Context,
  interrupt?: Interrupt,
): Promise<OpenRepository> {
  const remote = startAtRepository({ target, host }, ['receive', ...orderWords(order)], interrupt);
  if (remote === null) return openHere(target.directory, order, { work, warn });
  const { destination: ssh, reader } = remote;
  const digests = new PassThrough({ objectMode: true });
  const expect = async <Key extends 'opened' | 'received'>(key: Key): Promise<NonNullable<Message[Key]>> => {
    for (let line; (line = await reader.line(bounds.backupHistoryMaxBytes)) !== null;) {
      const message = parseMessage(line);
      if (message === null) throw new FalconError('BACKUP_FAILED', `${ssh} has sent an invalid message`);
      const wanted = message[key];
      relayNotice(message, { work, warn });
      if (message.chunk !== undefined) digests.write(message.chunk);
      if (wanted !== undefined) return wanted;
    }
    interrupt?.check();
    throw (
      (await backupFailureOf(remote)) ?? new FalconError('BACKUP_FAILED', `${ssh} has not stored the backup`)
    );
  };
  const receive = async (stream: AsyncIterable<Buffer>): Promise<Received> => {
    // The other side reports why it has stopped reading, and notices a stream that ends early.
    forward(work.throttle(stream), remote.input).catch(() => remote.input.destroy());
    const { files, ...rest } = await expect('received');
    return { ...rest, files: files.map((file) => `${ssh}:${file}`) };
  };
  const close = (): void => {
    digests.end();
    remote.disconnect();
  };
  try {
    const { id, base, hasFreed, freeBytes } = await expect('opened');
    return { id, base, hasFreed, freeBytes, digests, receive, close };
  } catch (error) {
    digests.end();
    remote.abort();
    throw error;
  }
}

/** A line of the login shell is an empty message. null: it is invalid. */
function parseMessage(line: string): Message | null {
  const at = line.indexOf(prefix);
  try {
    return at < 0 ? {} : messageSchema.parse(JSON.parse(line.slice(at + prefix.length)));
  } catch {
    return null;
  }
}

function openHere(directory: string, order: RepositoryOrder, context: Context): Promise<OpenRepository> {
  requireBackupTools();
  return openRepository(directory, order, { ...context, openImage: qcow2Writer });
}

/** Unlike a pipeline it leaves the source open if the sink fails. The sender's error would hide that of the other side. */
async function forward(chunks: AsyncIterator<Buffer>, sink: Writable): Promise<void> {
  for (let next = await chunks.next(); next.done !== true; next = await chunks.next())
    if (!sink.write(next.value)) await once(sink, 'drain');
  sink.end();
}

function orderWords({ cluster, continues, ...order }: RepositoryOrder): string[] {
  const machine =
    continues === undefined ? [] : ['--continue', [continues.mac, continues.uuid ?? []].flat().join()];
  return ['--cluster', cluster, ...machine, ...repositoryWords(order)];
}

/** The options that `falcon backup` and `falcon points receive` share. */
export function repositoryWords({ id, full, retention, name }: Omit<RepositoryOrder, 'cluster'>): string[] {
  return [
    ...(id === null ? [] : ['--repository-id', id]),
    ...(full ? ['--full'] : []),
    ...(name === undefined ? [] : ['--name', name]),
    ...retentionWords(retention),
  ];
}

/** The other end of `openTarget`. `warnings`: for the sender. Errors: those of the repository, INTERRUPTED. */
export async function serveRepository(
  directory: string,
  order: RepositoryOrder,
  input: Readable,
  output: Output,
  warnings: readonly string[] = [],
): Promise<void> {
  const sendMessage = (message: z.input<typeof messageSchema>): void =>
    output.out(`${prefix}${JSON.stringify(message)}`);
  const sendDigests = async ({ digests }: OpenRepository): Promise<void> => {
    for await (const answer of digests) sendMessage({ chunk: digestsAsJson(answer) });
  };
  let repository: OpenRepository | null = null;
  using interrupt = new Interrupt();
  let silence: NodeJS.Timeout | undefined = undefined;
  const { context, stop } = remoteContext(sendMessage, () => {
    interrupt.check();
    silence?.refresh();
  });
  using _ = onExit(() => {
    stop();
    clearTimeout(silence);
    input.destroy();
    repository?.close();
  });
  repository = await openHere(directory, order, context);
  silence = setTimeout(
    () => input.destroy(new FalconError('BACKUP_FAILED', 'the sender is silent')),
    bounds.backupSilenceMs,
  );
  const { id, base, hasFreed, freeBytes } = repository;
  warnings.forEach(context.warn);
  sendMessage({ opened: { id, base, hasFreed, freeBytes, takesDeltas: true } });
  void sendDigests(repository);
  await Promise.race([once(input, 'readable'), once(input, 'end')]);
  if (input.readableLength === 0) return;
  const received = await repository.receive(input);
  sendMessage({ received: { ...received, files: [...received.files] } });
}

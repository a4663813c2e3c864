/**
 * Reading a point of another machine, by `falcon points send` over ssh. After a marker both sides write messages: two lengths, a
 * JSON object and a payload. The server first describes the point, and then answers requests in their order. It exits at an error.
 */
import type { Readable, Writable } from 'node:stream';

import * as z from 'zod';

import type { Range } from '../../adapters/archive/archive-filter.js';
import {
  compress,
  decodeDelta,
  decompress,
  encodeDelta,
  pageDigests,
  type Piece,
} from '../../adapters/archive/page-delta.js';
import { type BackupManifest, formatManifest, parseManifest } from '../../api/archive/manifest.js';
import { type DiskHistory, isDiskHistory } from '../../guest/disk-changes.js';
import type { Channel } from '../../hosts/channel.js';
import { bounds } from '../../lib/bounds.js';
import { ChunkReader } from '../../lib/chunk-reader.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { backupFailureOf } from './archive-remote.js';
import { type RepositoryPlace, startAtRepository } from './point-commands.js';
import { pointChunkBytes, PointReader, type PointSource } from './point-reader.js';
import { choiceWords, type PointChoice } from './points.js';
import { noticeSchema, relayNotice, remoteContext } from './remote-notices.js';
import { StoredPoint } from './stored-point.js';
import type { Context } from './verifier.js';

/** A login shell may print something first. */
const marker = 'falcon-point 1';
const lengthsBytes = 8;
const empty = Buffer.alloc(0);

const rangeSchema = z.object({ start: z.int().nonnegative(), length: z.int().nonnegative() });
const rangesSchema = z.array(rangeSchema).readonly();
const fileSchema = z.int().nonnegative();

/** The payload of `read` has the digests of what the client holds, and that of its reply a delta (page-delta.ts). */
const requestSchema = z.discriminatedUnion('method', [
  z.object({ method: z.literal('history') }),
  z.object({ method: z.literal('verify'), ranges: z.array(rangesSchema).readonly().nullable() }),
  z.object({ method: z.literal('map'), file: fileSchema, ranges: rangesSchema }),
  z.object({
    method: z.literal('read'),
    file: fileSchema,
    chunk: rangeSchema.extend({ length: z.int().positive().max(pointChunkBytes) }),
  }),
]);
type Request = z.infer<typeof requestSchema>;

const identitySchema = z.object({ name: z.string(), label: z.string().nullable(), manifest: z.string() });
const serverSchema = noticeSchema.extend({ reply: z.literal(true).optional() });

/** Without `choice` the newest. Errors: BACKUP_INVALID, BACKUP_REFUSED, USAGE, HOST_UNREACHABLE, INTERRUPTED. */
export async function openPoint(
  place: RepositoryPlace,
  choice: PointChoice | undefined,
  context: Context,
  interrupt?: Interrupt,
): Promise<PointReader> {
  const remote = startAtRepository(place, ['send', ...choiceWords(choice)], interrupt);
  if (remote !== null) return readPointFrom(remote, context, interrupt);
  const own = interrupt ?? new Interrupt();
  using _ = onExit(() => {
    if (own !== interrupt) own.dispose();
  });
  return new PointReader(await StoredPoint.open(place.target.directory, choice, context, own));
}

/** What leads to `servePoint`. */
type PointChannel = Pick<Channel, 'destination' | 'input' | 'reader' | 'ended' | 'abort'>;

/** Errors: as for `openPoint`. */
export async function readPointFrom(
  channel: PointChannel,
  context: Context,
  interrupt?: Interrupt,
): Promise<PointReader> {
  return new PointReader(await RemotePoint.open(new Connection(channel, context, interrupt)));
}

/** The other end of `openPoint`. `reader`: of `input`. Errors: those of StoredPoint, USAGE. */
export async function servePoint(
  directory: string,
  choice: PointChoice | undefined,
  input: Readable,
  output: Writable,
  reader = new ChunkReader(input),
): Promise<void> {
  using interrupt = new Interrupt();
  const reply = (payload: Buffer): Promise<unknown> =>
    new Promise((resolve) => output.write(formatMessage({ reply: true }, payload), resolve));
  output.write(`\n${marker}\n`);
  // The point is closed in order, also after a signal or when the client has gone.
  using _watch = setInterval(() => interrupt.signal !== null && input.destroy(), bounds.pollMs);
  output.on('error', () => input.destroy());
  const requireClient = (): void => {
    interrupt.check();
    if (input.destroyed) throw new FalconError('INTERRUPTED', 'the client has gone');
  };
  const { context, stop } = remoteContext((notice) => output.write(formatMessage(notice)), requireClient);
  let point: StoredPoint | null = null;
  using _ = onExit(() => {
    stop();
    input.destroy();
    point?.close();
  });
  point = await StoredPoint.open(directory, choice, context, interrupt);
  const { name, label, manifest } = point;
  await reply(await packJson({ name, label, manifest: formatManifest(manifest) }));
  for (let message = await readMessage(reader); message !== null; message = await readMessage(reader))
    await reply(await answer(point, requestSchema.parse(message.head), message.payload));
}

async function answer(point: StoredPoint, request: Request, payload: Buffer): Promise<Buffer> {
  if ('file' in request && request.file >= point.manifest.files.length)
    throw new FalconError('USAGE', `the point has no file ${request.file}`);
  switch (request.method) {
    case 'history':
      return packJson(await point.history());
    case 'verify':
      await point.verify(request.ranges);
      return empty;
    case 'map':
      return packJson(await point.dataRanges(request.file, request.ranges));
    case 'read':
      return encodeDelta(await point.readBytes(request.file, request.chunk), payload);
  }
}

class RemotePoint implements PointSource {
  readonly name: string;
  readonly label: string | null;
  readonly manifest: BackupManifest;
  private readonly connection: Connection;

  static async open(connection: Connection): Promise<RemotePoint> {
    try {
      return new RemotePoint(connection, identitySchema.parse(await unpackJson(await connection.greeting)));
    } catch (error) {
      connection.close();
      throw error;
    }
  }

  private constructor(connection: Connection, { name, label, manifest }: z.infer<typeof identitySchema>) {
    this.connection = connection;
    this.name = name;
    this.label = label;
    this.manifest = parseManifest(manifest, name);
  }

  async history(): Promise<DiskHistory | null> {
    const history = await unpackJson(await this.connection.ask({ method: 'history' }));
    return isDiskHistory(history) ? history : null;
  }

  async verify(ranges: readonly (readonly Range[])[] | null): Promise<void> {
    await this.connection.ask({ method: 'verify', ranges });
  }

  async dataRanges(file: number, ranges: readonly Range[]): Promise<Range[]> {
    return [
      ...rangesSchema.parse(await unpackJson(await this.connection.ask({ method: 'map', file, ranges }))),
    ];
  }

  async readChunk(file: number, chunk: Range, present: Buffer | null): Promise<Piece[]> {
    const digests = pageDigests(present ?? empty);
    return decodeDelta(await this.connection.ask({ method: 'read', file, chunk }, digests), chunk);
  }

  close(): void {
    this.connection.close();
  }
}

class Connection {
  /** The reply that needs no request. */
  readonly greeting: Promise<Buffer>;
  private readonly channel: PointChannel;
  private readonly waiting: { resolve(payload: Buffer): void; reject(error: FalconError): void }[] = [];
  private failure: FalconError | null = null;

  constructor(channel: PointChannel, context: Context, interrupt?: Interrupt) {
    this.channel = channel;
    this.greeting = this.nextReply();
    this.receive(context)
      .then(async () => {
        const failure = await backupFailureOf(channel);
        interrupt?.check();
        throw failure ?? new FalconError('BACKUP_FAILED', `${channel.destination} has not sent the point`);
      })
      .catch((error: unknown) => this.fail(asFalconError(error)));
  }

  ask(request: Request, payload: Buffer = empty): Promise<Buffer> {
    if (this.failure !== null) return Promise.reject(this.failure);
    this.channel.input.write(formatMessage(request, payload));
    return this.nextReply();
  }

  close(): void {
    this.channel.abort();
  }

  private nextReply(): Promise<Buffer> {
    return new Promise((resolve, reject) => this.waiting.push({ resolve, reject }));
  }

  /** Returns when the server's output ends. */
  private async receive(context: Context): Promise<void> {
    const { reader } = this.channel;
    if (!(await reader.skipPast(marker))) return;
    for (let message = await readMessage(reader); message !== null; message = await readMessage(reader)) {
      const { reply, ...notice } = serverSchema.parse(message.head);
      relayNotice(notice, context);
      if (reply === true) this.waiting.shift()?.resolve(message.payload);
    }
  }

  private fail(error: FalconError): void {
    this.failure = error;
    for (const one of this.waiting.splice(0)) one.reject(error);
    this.close();
  }
}

function formatMessage(head: object, payload: Buffer = empty): Buffer {
  const [lengths, json] = [Buffer.alloc(lengthsBytes), Buffer.from(JSON.stringify(head))];
  lengths.writeUInt32LE(json.length, 0);
  lengths.writeUInt32LE(payload.length, 4);
  return Buffer.concat([lengths, json, payload]);
}

/** null: the stream has ended. Errors: BACKUP_FAILED. */
async function readMessage(reader: ChunkReader): Promise<{ head: unknown; payload: Buffer } | null> {
  const lengths = await reader.take(lengthsBytes);
  if (lengths === null) return null;
  const [jsonBytes, payloadBytes] = [lengths.readUInt32LE(0), lengths.readUInt32LE(4)];
  if (jsonBytes + payloadBytes > bounds.backupHistoryMaxBytes)
    throw new FalconError('BACKUP_FAILED', 'a message about a point is too long');
  const body = await reader.take(jsonBytes + payloadBytes);
  return body && { head: JSON.parse(body.toString('utf8', 0, jsonBytes)), payload: body.subarray(jsonBytes) };
}

function packJson(value: unknown): Promise<Buffer> {
  return compress(Buffer.from(JSON.stringify(value)));
}

async function unpackJson(payload: Buffer): Promise<unknown> {
  return JSON.parse((await decompress(payload, bounds.backupHistoryMaxBytes)).toString());
}

/**
 * The messages of `falcon-host serve`: the lines of the admin protocol. Parameters or a result that hold bytes are packed.
 * The line then has `{"$packed": LENGTH}` in their place, and so many bytes of MessagePack follow it.
 */
import type { Writable } from 'node:stream';

import { pack, unpack } from 'msgpackr';

import { formatLine, type Reply, type Request } from '../api/admin/protocol.js';
import { isRecord } from '../api/schema.js';
import { bounds } from '../lib/bounds.js';
import type { ChunkReader } from '../lib/chunk-reader.js';
import { FalconError } from '../lib/errors.js';

/** Errors: REQUEST_TOO_LARGE. */
export function sendMessage(sink: Writable, message: Request | Reply, isPacked = false): void {
  if (!isPacked || 'error' in message) return void sink.write(formatLine(message));
  const [key, value] = 'method' in message ? ['params', message.params] : ['result', message.result];
  const body = pack(value);
  sink.write(Buffer.concat([Buffer.from(formatLine({ ...message, [key]: { $packed: body.length } })), body]));
}

/** The parameters or the result of the line that was read last. Errors: REQUEST_INVALID, REQUEST_TOO_LARGE. */
export async function readContent(reader: ChunkReader, inLine: unknown): Promise<unknown> {
  const length = isRecord(inLine) ? inLine['$packed'] : undefined;
  if (typeof length !== 'number') return inLine;
  if (!Number.isSafeInteger(length) || length < 0 || length > bounds.backupHistoryMaxBytes)
    throw new FalconError('REQUEST_TOO_LARGE', `a message of ${length} bytes`);
  const body = await reader.take(length);
  if (body === null) throw new FalconError('REQUEST_INVALID', 'a message is incomplete');
  return unpack(body);
}

/**
 * The protocol of a replica's console socket. The client sends one request line of the admin protocol and gets one reply line.
 * After a successful reply the connection carries bytes:
 *
 *   serial      the serial port, in both directions
 *   vnc         RFB from the ServerInit message on
 *   screenshot  a PNG image of `bytes` bytes
 */
import type { Duplex } from 'node:stream';

import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { ByteReader } from '../../lib/byte-reader.js';
import { FalconError } from '../../lib/errors.js';
import { errorFrom, formatLine, parseReply, parseRequest } from './protocol.js';

const requestSchema = z.object({
  method: z.enum(['serial', 'vnc', 'screenshot']),
  /** `seenBootOp`: the client has had the output of this boot, so recent output is not repeated. */
  params: z.object({ seenBootOp: z.int().optional() }),
});

export type ConsoleRequest = z.infer<typeof requestSchema>;

export interface ConsoleReply {
  /** Identifies the boot of the VM. */
  readonly bootOp: number;
  readonly bytes?: number;
}

export interface ConsoleConnection extends ConsoleReply {
  readonly stream: Duplex;
}

/** Errors: REQUEST_INVALID. */
export function parseConsoleRequest(line: string): ConsoleRequest {
  const parsed = requestSchema.safeParse(parseRequest(line));
  if (!parsed.success) throw new FalconError('REQUEST_INVALID', z.prettifyError(parsed.error));
  return parsed.data;
}

/** Over ssh, a login script may print before the reply, also on the same line. */
const reply = /\{"id":1,"(?:result|error)":.*/s;

/** Sends the request and waits for its reply. Destroys the stream if it fails. Errors: DAEMON_TIMEOUT, the stream's, the daemon's. */
export async function requestConsole(
  stream: Duplex,
  request: ConsoleRequest,
  timeoutMs: number,
): Promise<ConsoleConnection> {
  let failure: Error | undefined;
  stream.on('error', (error) => (failure = error));
  using _timer = setTimeout(
    () => stream.destroy(new FalconError('DAEMON_TIMEOUT', `${timeoutMs} ms`)),
    timeoutMs,
  );
  try {
    stream.write(formatLine({ id: 1, ...request }));
    const reader = new ByteReader(stream);
    let line: string | undefined;
    while (line === undefined) line = reply.exec(await reader.line(bounds.consoleLineMaxBytes))?.[0];
    const answer = parseReply(line);
    if ('error' in answer) throw errorFrom(answer.error);
    return { ...(answer.result as ConsoleReply), stream };
  } catch (error) {
    stream.destroy();
    if (failure === undefined) throw error;
    if (failure instanceof FalconError) throw failure;
    const detail = `${failure.message}; the replica is down, or its release has no console`;
    throw new FalconError('DAEMON_UNREACHABLE', detail, { cause: failure });
  }
}

/**
 * The copies of the VM's own repository on other members, as a daemon's child process reaches them. A connection carries one
 * request, as a line of JSON. The answer is a line too, or the protocol of point-link.ts.
 */
import { once } from 'node:events';
import type { Duplex } from 'node:stream';

import * as z from 'zod';

import { pointName } from '../../api/archive/manifest.js';
import { bounds } from '../../lib/bounds.js';
import { ChunkReader } from '../../lib/chunk-reader.js';
import { asFalconError, FalconError, remoteError } from '../../lib/errors.js';
import { readPointFrom, servePoint } from './point-link.js';
import { indexSchema } from './snapshot-index.js';
import { storeStateSchema, syncStore } from './snapshot-store.js';
import type { Store } from './snapshot-sync.js';

const requestSchema = z.union([
  z.object({ index: indexSchema.nullable() }),
  z.object({ send: z.string().regex(pointName) }),
]);
type Request = z.infer<typeof requestSchema>;

const replySchema = z.union([storeStateSchema, z.object({ code: z.string(), detail: z.string() })]);

/** It gets no points from here: its own daemon fetches them. */
export function peerStore(name: string, directory: string, dial: () => Promise<Duplex>): Store {
  const ask = async (request: Request): Promise<Duplex> => {
    const link = await dial();
    link.write(`${JSON.stringify(request)}\n`);
    return link;
  };
  return {
    name,
    role: 'source',
    place: { target: { ssh: null, directory }, host: name },
    async sync(index) {
      const link = await ask({ index });
      const reply = replySchema.parse(await readJson(new ChunkReader(link)).finally(() => link.destroy()));
      if ('code' in reply) throw remoteError(reply.code, reply.detail);
      return reply;
    },
    async open(point, context, interrupt) {
      const link = await ask({ send: point });
      // A peer that meets damage just closes the connection, and another may have an intact copy.
      const ended = once(link, 'close')
        .catch(() => undefined)
        .then(() => new FalconError('BACKUP_INVALID', `${name} has not sent ${point}`));
      const channel = { destination: name, input: link, reader: new ChunkReader(link), ended };
      return readPointFrom({ ...channel, abort: () => void link.destroy() }, context, interrupt);
    },
  };
}

/** The other end of `peerStore`. Errors: those of servePoint. */
export async function servePeer(repository: string, link: Duplex): Promise<void> {
  const reader = new ChunkReader(link);
  const request = requestSchema.parse(await readJson(reader));
  if ('send' in request) return servePoint(repository, request.send, link, link, reader);
  // A removal may merge images for a long time, and an empty line shows that it is alive.
  const keepAlive = setInterval(() => link.write('\n'), bounds.backupSilenceMs / 4);
  const reply = await syncStore(repository, request.index).catch((error: unknown) => {
    const { code, detail } = asFalconError(error);
    return { code, detail };
  });
  clearInterval(keepAlive);
  await new Promise((resolve) => link.end(`${JSON.stringify(reply)}\n`, () => resolve(null)));
}

/** Errors: HOST_UNREACHABLE. */
async function readJson(reader: ChunkReader): Promise<unknown> {
  for (;;) {
    const line = await reader.line(bounds.backupHistoryMaxBytes);
    if (line === null) throw new FalconError('HOST_UNREACHABLE', 'the connection has ended');
    if (line !== '') return JSON.parse(line);
  }
}

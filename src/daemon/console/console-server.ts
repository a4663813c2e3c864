/** The console socket of a replica (src/api/admin/console.ts). Only the owner of the node's directory can reach it. */
import { once } from 'node:events';
import { chmodSync, rmSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';

import { type ConsoleReply, parseConsoleRequest } from '../../api/admin/console.js';
import { errorReply, formatLine } from '../../api/admin/protocol.js';
import { bounds } from '../../lib/bounds.js';
import { ByteReader } from '../../lib/byte-reader.js';
import { FalconError } from '../../lib/errors.js';
import { SideJob, type Warn } from '../../lib/side-job.js';
import { type ConsoleGuest, ConsoleSession, InputLedger } from './console-session.js';

export interface ConsoleServer {
  close(): void;
}

/** The caller holds the node's lock, so a socket at `path` is stale. */
export async function startConsoleServer(
  path: string,
  guest: ConsoleGuest,
  warn: Warn,
): Promise<ConsoleServer> {
  const clients = new Set<Socket>();
  const ledger = new InputLedger(() => guest.barrier());
  const job = new SideJob('console clients', warn, bounds.operatorJobTime);
  job.start(() => job.defer(() => clients.forEach((client) => client.destroy())));
  const accept = async (client: Socket): Promise<void> => {
    client.on('error', () => client.destroy());
    if (!job.isUp)
      return refuse(client, new FalconError('ADMIN_BUSY', 'the console restarts after a failure'));
    if (clients.size >= bounds.consoleClientsMax)
      return refuse(client, new FalconError('ADMIN_BUSY', `${clients.size} consoles are open`));
    clients.add(client);
    const closed = new Promise((resolve) => client.once('close', resolve));
    // A client that has left counts while it waits for QEMU, so that clients cannot fill the monitor's queue.
    await serve(client, guest, ledger, job).catch((error: unknown) => refuse(client, error));
    await closed;
    clients.delete(client);
  };
  const server = createServer((client) => job.run(() => accept(client)));
  rmSync(path, { force: true });
  await once(server.listen(path), 'listening');
  server.on('error', (error) => job.fail(error));
  chmodSync(path, 0o600);
  return {
    close() {
      server.close();
      job.stop();
    },
  };
}

function refuse(client: Socket, error: unknown): void {
  finish(client, Buffer.from(formatLine(errorReply(1, error))));
}

function finish(client: Socket, last: Buffer): void {
  client.end(last).resume();
  client.setTimeout(bounds.adminSlowMs, () => client.destroy());
}

/** Fails only before the reply. */
async function serve(client: Socket, guest: ConsoleGuest, ledger: InputLedger, job: SideJob): Promise<void> {
  const slow = setTimeout(() => client.destroy(), bounds.adminSlowMs);
  const line = await new ByteReader(client)
    .line(bounds.consoleLineMaxBytes)
    .finally(() => clearTimeout(slow));
  await job.turn();
  const { method, params } = parseConsoleRequest(line);
  const qemu = guest.current();
  if (qemu === null) throw new FalconError('GUEST_WRONG_STATE', 'no guest runs on this replica');
  const bootOp = guest.bootOp();
  const accept = (result: ConsoleReply): void => void client.write(formatLine({ id: 1, result }));
  if (method === 'screenshot') {
    const image = await qemu.screenshot();
    accept({ bootOp, bytes: image.length });
    return finish(client, image);
  }
  if (!guest.isVm()) throw new FalconError('NOT_PRIMARY', 'its guest is not the VM');
  const display = method === 'vnc' ? await qemu.openDisplay() : null;
  accept({ bootOp });
  const session = new ConsoleSession({ client, guest, qemu, ledger, job });
  await (display === null ? session.serial(params.seenBootOp !== bootOp) : session.vnc(display));
}

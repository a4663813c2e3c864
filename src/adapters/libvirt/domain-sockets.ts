/**
 * Connects a domain's QEMU to Falcon's sockets, whose directories neither its user nor its AppArmor profile may enter.
 *
 * libvirt 8.2 and later pass it a connected descriptor. With an older one, such as Ubuntu 22.04's, QEMU connects to a socket in
 * the domain's private directory, as it does in libvirt's own migrations.
 */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { lchownSync, lstatSync, rmSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { dirname } from 'node:path';

import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { openFile } from '../../lib/open-file.js';
import type { Domain } from './virsh.js';

/** The name of a socket in the domain's private directory. */
export interface PrivateSocket {
  readonly forQemu: string;
  /** It differs if libvirt has mounts of its own. */
  readonly path: string;
}

export interface MigrationChannel {
  /** For QEMU's `migrate`. */
  readonly uri: string;
  close(): void;
}

const monitorPattern = /^unix:(\/var\/lib\/libvirt\/qemu\/domain-\d+-[^/]*)\/monitor\.sock/;

/** An unused name; null: libvirt can pass descriptors, so none is needed. Errors: MIGRATION_FAILED, LIBVIRT_FAILED. */
export async function privateSocketOf(domain: Domain): Promise<PrivateSocket | null> {
  if (await passesDescriptors(domain)) return null;
  const chardevs = (await domain.execute('query-chardev')) as readonly { readonly filename: string }[];
  const [directory] = chardevs.flatMap(({ filename }) => monitorPattern.exec(filename)?.[1] ?? []);
  if (directory === undefined)
    throw new FalconError('MIGRATION_FAILED', 'the domain has no directory in /var/lib/libvirt/qemu');
  const forQemu = `${directory}/falcon-${randomBytes(4).toString('hex')}`;
  return { forQemu, path: domain.libvirt.hostPath(forQemu) };
}

/** Both virsh and the daemon must have the feature, and distributions backport, so it is tried. */
async function passesDescriptors(domain: Domain): Promise<boolean> {
  using file = openFile('/dev/null', 'r');
  try {
    await domain.execute('query-version', {}, file.fd);
    return true;
  } catch {
    return false;
  }
}

/** libvirt has given the directory to QEMU's user. */
export function giveToQemu({ path }: PrivateSocket): void {
  const { uid, gid } = lstatSync(dirname(path));
  lchownSync(path, uid, gid);
}

async function listenAt(socket: PrivateSocket, accept: (client: Socket) => void): Promise<Server> {
  const server = createServer({ allowHalfOpen: true }, accept);
  await once(server.listen(socket.path), 'listening');
  try {
    giveToQemu(socket);
    return server;
  } catch (error) {
    server.close();
    throw error;
  }
}

/** Tries a connection, which the guest does not notice. null: QEMU can reach Falcon's sockets. */
export async function whyNoSockets(domain: Domain): Promise<string | null> {
  try {
    const socket = await privateSocketOf(domain);
    if (socket === null) return null;
    const server = await listenAt(socket, (client) => client.destroy());
    const id = `falcon-probe-${process.pid}`;
    const addr = { type: 'unix', data: { path: socket.forQemu } };
    await domain
      .execute('chardev-add', { id, backend: { type: 'socket', data: { addr, server: false } } })
      .finally(() => server.close());
    await domain.execute('chardev-remove', { id });
    return null;
  } catch (error) {
    return `libvirt before 8.2 cannot pass a socket to QEMU, and QEMU cannot connect to one (${asFalconError(error).detail})`;
  }
}

/** To the QEMU that listens at `path`. Errors: MIGRATION_FAILED, LIBVIRT_FAILED, QMP_FAILED. */
export async function openMigrationChannel(domain: Domain, path: string): Promise<MigrationChannel> {
  const socket = await privateSocketOf(domain);
  const target = connect({ path, allowHalfOpen: true });
  await once(target, 'connect').catch((error: unknown) => {
    throw new FalconError('MIGRATION_FAILED', `Falcon's QEMU does not listen: ${messageOf(error)}`);
  });
  if (socket === null) {
    await domain.execute('getfd', { fdname: 'falcon' }, target).finally(() => target.destroy());
    return { uri: 'fd:falcon', close: () => undefined };
  }
  const streams = [target];
  const abort = (): void => streams.forEach((stream) => stream.destroy());
  target.on('error', abort);
  const server = await listenAt(socket, (source) => {
    server.close();
    streams.push(source.on('error', abort));
    if (target.destroyed) abort();
    else source.pipe(target).pipe(source);
  }).catch((error: unknown) => {
    abort();
    throw error;
  });
  return {
    uri: `unix:${socket.forQemu}`,
    close(): void {
      abort();
      server.close();
      rmSync(socket.path, { force: true });
    },
  };
}

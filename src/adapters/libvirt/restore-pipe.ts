/** `virsh restore` reads a live migration from a pipe, if the header of a saved domain precedes it. */
import { execFileSync } from 'node:child_process';
import { chownSync, constants, mkdtempSync, openSync, renameSync, rmSync } from 'node:fs';
import { createServer, Socket } from 'node:net';
import { join } from 'node:path';

import { excludeMemoryFromCores } from '../../lib/core-filter.js';
import { errnoOf } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { waitFor } from './migration.js';
import type { Libvirt } from './virsh.js';

/** The first bytes of every migration stream. */
const streamMagic = Buffer.from('QEVM');

/** Version 2 of libvirt's private format: the magic, the version, the XML's length, and fields that may be zero. */
function headerOf(xml: string): Buffer {
  const text = Buffer.from(`${xml}\0`);
  const header = Buffer.alloc(92);
  header.write('LibvirtQemudSave');
  header.writeUInt32LE(2, 16);
  header.writeUInt32LE(text.length, 20);
  return Buffer.concat([header, text]);
}

/**
 * Starts the domain, paused, from what `migrate` sends to the socket that it is given. Only `uid` can connect to that.
 * libvirt starts the domain's QEMU without waiting for `migrate`, whose signal is aborted if that fails.
 * The stream passes through this process, so it ends with it. Errors: LIBVIRT_FAILED, those of `migrate`.
 */
export async function restoreFrom(
  libvirt: Libvirt,
  xml: string,
  uid: number,
  migrate: (socket: string, failed: AbortSignal) => Promise<void>,
): Promise<void> {
  excludeMemoryFromCores('self');
  // A replica's unit has its own /tmp.
  const [theirs, ours] = [mkdtempSync('/dev/shm/falcon-out-'), mkdtempSync('/dev/shm/falcon-in-')];
  const [socket, fifo] = [join(theirs, 'socket'), join(ours, 'saved')];
  const server = createServer();
  const streams: Socket[] = [];
  const failed = new AbortController();
  const close = (): void => streams.forEach((stream) => stream.destroy());
  using _ = onExit(() => {
    close();
    server.close();
    for (const path of [theirs, ours]) rmSync(path, { recursive: true, force: true });
  });
  makeFifo(fifo);
  await new Promise<void>((resolve, reject) => server.once('error', reject).listen(socket, resolve));
  for (const path of [socket, theirs]) chownSync(path, uid, uid);
  const opensTwice = await readsHeaderFirst(libvirt);
  const restored = libvirt.run(['restore', '--paused', fifo], { timeoutMs: 0 });
  if (opensTwice) {
    const first = await openOnceRead(fifo, restored);
    streams.push(first.on('error', close));
    // A pipe of its own, so that nothing of the guest goes to the first reader.
    makeFifo(`${fifo}.next`);
    renameSync(`${fifo}.next`, fifo);
    first.end(headerOf(xml));
  }
  const pipe = await openOnceRead(fifo, restored);
  streams.push(pipe.on('error', close));
  // Never the header alone: QEMU waits for ever on a pipe that is closed before its first byte.
  pipe.write(Buffer.concat([headerOf(xml), streamMagic]));
  server.once('connection', (source) => {
    streams.push(source.on('error', close));
    source.once('data', (first: Buffer) => {
      pipe.write(first.subarray(streamMagic.length));
      source.pipe(pipe);
    });
  });
  restored.catch((error: unknown) => failed.abort(error));
  const [sent, loaded] = await Promise.allSettled([
    migrate(socket, failed.signal).catch(closing(close)),
    restored.catch(closing(close)),
  ]);
  // libvirt's reason is more useful than a broken pipe.
  if (loaded.status === 'rejected') throw loaded.reason;
  if (sent.status === 'rejected') throw sent.reason;
}

function makeFifo(path: string): void {
  execFileSync('mkfifo', ['--mode', '600', path]);
}

/** Since 11.1, libvirt opens a saved domain once for its header, and again for all of it. */
async function readsHeaderFirst(libvirt: Libvirt): Promise<boolean> {
  const [, major, minor] = /daemon: (\d+)\.(\d+)/.exec(await libvirt.run(['version', '--daemon'])) ?? [];
  return Number(major) * 1000 + Number(minor) >= 11_001;
}

function closing(close: () => void): (error: unknown) => never {
  return (error) => {
    close();
    throw error;
  };
}

/** A blocking open would never return if libvirt refuses before it reads. */
async function openOnceRead(fifo: string, restored: Promise<unknown>): Promise<Socket> {
  let fd = -1;
  let refused = false;
  restored.catch(() => (refused = true));
  await waitFor('libvirt does not read the guest', async () => {
    if (refused) await restored;
    try {
      fd = openSync(fifo, constants.O_WRONLY | constants.O_NONBLOCK);
    } catch (error) {
      if (errnoOf(error) !== 'ENXIO') throw error;
    }
    return fd >= 0;
  });
  return new Socket({ fd, readable: false });
}

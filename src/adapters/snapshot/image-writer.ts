/** Writes the files of a backup at any offset: raw ones directly, and qcow2 images through qemu-nbd. */
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { connect } from 'node:net';
import type { Socket } from 'node:net';
import { join } from 'node:path';

import { ByteReader } from '../../lib/byte-reader.js';
import { FalconError } from '../../lib/errors.js';
import { clusterBytes } from './backup-filter.js';
import { BackupTool, serveImage } from './backup-tool.js';

export interface ImageWriter {
  write(offset: number, bytes: Buffer): Promise<void>;
  zero(offset: number, length: number): Promise<void>;
  /** All is in the file then, and may not be fsynced. */
  finish(): Promise<void>;
  /** Also after `finish`. */
  release(): Promise<void>;
}

/** `path` is an empty file. */
export async function rawWriter(path: string, bytes: number): Promise<ImageWriter> {
  const handle = await open(path, 'r+');
  const write = async (offset: number, data: Buffer): Promise<void> => {
    for (let at = 0; at < data.length;)
      at += (await handle.write(data, at, data.length - at, offset + at)).bytesWritten;
  };
  await handle.truncate(bytes).catch(async (error: unknown) => {
    await handle.close();
    throw error;
  });
  return {
    write,
    zero: (offset, length) => write(offset, Buffer.alloc(length)),
    finish: () => handle.close(),
    release: () => handle.close(),
  };
}

/** `path` is an empty file. `backing`: the name of a qcow2 image that shows wherever nothing is written; it is not opened. */
export async function qcow2Writer(path: string, bytes: number, backing: string | null): Promise<ImageWriter> {
  const layout = ['-f', 'qcow2', '-o', `cluster_size=${clusterBytes}`];
  await new BackupTool('qemu-img', ['create', '-q', ...layout, path, String(bytes)]).finish();
  const meeting = mkdtempSync(join('/dev/shm', '.falcon-backup-'));
  const socket = join(meeting, 'nbd');
  const server = await serveImage(path, socket, ['--cache=writeback', '--discard=unmap']).catch(
    (error: unknown) => {
      rmSync(meeting, { recursive: true, force: true });
      throw error;
    },
  );
  const client = new NbdClient(connect(socket));
  const release = (): Promise<void> => {
    client.destroy();
    server.kill();
    return Promise.resolve();
  };
  try {
    await client.greet();
  } catch (error) {
    await release();
    throw error;
  } finally {
    rmSync(meeting, { recursive: true, force: true });
  }
  const finish = async (): Promise<void> => {
    await client.close();
    await server.finish();
    if (backing !== null) await nameBacking(path, backing);
  };
  return {
    write: (at, data) => client.write(at, data),
    zero: (at, length) => client.zero(at, length),
    finish,
    release,
  };
}

/** Changes only the header. */
export function nameBacking(image: string, backing: string): Promise<void> {
  return new BackupTool('qemu-img', [
    'rebase',
    '-u',
    '-f',
    'qcow2',
    '-F',
    'qcow2',
    '-b',
    backing,
    image,
  ]).finish();
}

const commands = { write: 1, disconnect: 2, flush: 3, writeZeroes: 6 } as const;
const errnoNames: Readonly<Record<number, string>> = { 5: 'an I/O error', 28: 'no space left' };

/** The part of the NBD protocol that writes to the default export, one request at a time. */
class NbdClient {
  private readonly socket: Socket;
  private readonly reader: ByteReader;

  constructor(socket: Socket) {
    this.socket = socket.on('error', () => socket.destroy());
    this.reader = new ByteReader(socket);
  }

  async greet(): Promise<void> {
    const [greetingBytes, exportBytes] = [18, 10];
    const [fixedNewstyle, noZeroes, exportName] = [1, 2, 1];
    await this.read(greetingBytes);
    const answer = Buffer.alloc(20);
    answer.writeUInt32BE(fixedNewstyle | noZeroes, 0);
    answer.write('IHAVEOPT', 4);
    answer.writeUInt32BE(exportName, 12);
    this.socket.write(answer);
    await this.read(exportBytes);
  }

  write(offset: number, bytes: Buffer): Promise<void> {
    return this.request(commands.write, offset, bytes.length, bytes);
  }

  zero(offset: number, length: number): Promise<void> {
    return this.request(commands.writeZeroes, offset, length);
  }

  async close(): Promise<void> {
    await this.request(commands.flush, 0, 0);
    this.socket.end(header(commands.disconnect, 0, 0));
    await once(this.socket.resume(), 'close');
  }

  destroy(): void {
    this.socket.destroy();
  }

  private async request(command: number, offset: number, length: number, payload?: Buffer): Promise<void> {
    const replyBytes = 16;
    this.socket.write(header(command, offset, length));
    if (payload !== undefined) this.socket.write(payload);
    const errno = (await this.read(replyBytes)).readUInt32BE(4);
    if (errno !== 0)
      throw new FalconError(
        'BACKUP_FAILED',
        `the image cannot be written: ${errnoNames[errno] ?? `error ${errno}`}`,
      );
  }

  private read(bytes: number): Promise<Buffer> {
    return this.reader.read(bytes).catch((cause: unknown) => {
      throw new FalconError('BACKUP_FAILED', 'the qemu-nbd that writes the image has exited', { cause });
    });
  }
}

function header(command: number, offset: number, length: number): Buffer {
  const requestMagic = 0x25609513;
  const bytes = Buffer.alloc(28);
  bytes.writeUInt32BE(requestMagic, 0);
  bytes.writeUInt16BE(command, 6);
  bytes.writeBigUInt64BE(BigInt(offset), 16);
  bytes.writeUInt32BE(length, 24);
  return bytes;
}

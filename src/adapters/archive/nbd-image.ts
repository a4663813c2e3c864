/** An image that a private qemu-nbd serves, and the part of the NBD protocol that uses it one request at a time. */
import { once } from 'node:events';
import { mkdtempDisposableSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';

import { ByteReader } from '../../lib/byte-reader.js';
import { FalconError } from '../../lib/errors.js';
import { type BackupTool, serveImage } from './archive-tool.js';

const commands = { read: 0, write: 1, disconnect: 2, flush: 3, writeZeroes: 6 } as const;
const errnoNames: Readonly<Record<number, string>> = { 5: 'an I/O error', 28: 'no space left' };

export class NbdImage {
  /** Of the disk. */
  bytes = 0;
  private readonly server: BackupTool;
  private readonly socket: Socket;
  private readonly reader: ByteReader;

  /** Errors: BACKUP_FAILED, as of all methods. */
  static async open(image: string, format: string, options: readonly string[]): Promise<NbdImage> {
    using socketDirectory = mkdtempDisposableSync(join('/dev/shm', '.falcon-backup-'));
    const socket = join(socketDirectory.path, 'nbd');
    let client: NbdImage | null = null;
    try {
      client = new NbdImage(await serveImage(image, socket, options, format), connect(socket));
      await client.greet();
      return client;
    } catch (error) {
      await client?.destroy();
      throw error;
    }
  }

  private constructor(server: BackupTool, socket: Socket) {
    this.server = server;
    this.socket = socket.on('error', () => socket.destroy());
    this.reader = new ByteReader(socket);
  }

  private async greet(): Promise<void> {
    const [greetingBytes, exportBytes] = [18, 10];
    const [fixedNewstyle, noZeroes, exportName] = [1, 2, 1];
    await this.receive(greetingBytes);
    const answer = Buffer.alloc(20);
    answer.writeUInt32BE(fixedNewstyle | noZeroes, 0);
    answer.write('IHAVEOPT', 4);
    answer.writeUInt32BE(exportName, 12);
    this.socket.write(answer);
    this.bytes = Number((await this.receive(exportBytes)).readBigUInt64BE(0));
  }

  /** Beyond the end of the disk it reads zeros, as an overlay does from a shorter backing file. */
  async read(offset: number, length: number): Promise<Buffer> {
    const within = Math.min(length, this.bytes - offset);
    if (within <= 0) return Buffer.alloc(length);
    await this.request(commands.read, offset, within);
    return Buffer.concat([await this.receive(within)], length);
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
    await this.server.finish();
  }

  /** Waits for the server's exit: until then a removed image keeps its room. */
  async destroy(): Promise<void> {
    this.socket.destroy();
    this.server.kill();
    await this.server.finish().catch(() => undefined);
  }

  private async request(command: number, offset: number, length: number, payload?: Buffer): Promise<void> {
    const replyBytes = 16;
    this.socket.write(header(command, offset, length));
    if (payload !== undefined) this.socket.write(payload);
    const errno = (await this.receive(replyBytes)).readUInt32BE(4);
    if (errno !== 0)
      throw new FalconError(
        'BACKUP_FAILED',
        `the image cannot be written: ${errnoNames[errno] ?? `error ${errno}`}`,
      );
  }

  private receive(bytes: number): Promise<Buffer> {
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

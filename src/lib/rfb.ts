/**
 * The framing of RFB, the protocol of VNC (RFC 6143).
 *
 * Only the raw encoding is used. It keeps no state between messages, so a viewer can continue with another server.
 */
import type { Duplex } from 'node:stream';

import { bounds } from './bounds.js';
import { ByteReader } from './byte-reader.js';
import { FalconError } from './errors.js';

export const clientMessages = {
  setPixelFormat: 0,
  setEncodings: 2,
  updateRequest: 3,
  key: 4,
  pointer: 5,
  cutText: 6,
  /** QEMU's extension: a key with its scan code. */
  extendedKey: 255,
} as const;

export const encodings = { raw: 0, desktopSize: -223, extendedKey: -258 } as const;

const serverMessages = { update: 0, colourMap: 1, bell: 2, cutText: 3 } as const;
const version = 'RFB 003.008\n';
const noSecurity = 1;
const pixelFormatBytes = 16;

export interface Size {
  readonly width: number;
  readonly height: number;
}

export interface ServerInit extends Size {
  readonly pixelFormat: Buffer;
  /** The whole message. */
  readonly bytes: Buffer;
}

export interface ServerMessage {
  readonly bytes: Buffer;
  /** The screen's new size; null: unchanged. */
  readonly size: Size | null;
}

function violation(detail: string): FalconError {
  return new FalconError('REQUEST_INVALID', `VNC: ${detail}`);
}

function bounded(bytes: number, most: number): number {
  if (bytes > most) throw violation(`a message has more than ${most} bytes`);
  return bytes;
}

/** The client's part of the handshake, up to the ServerInit message. Other clients stay connected. */
export async function greetServer(server: Duplex): Promise<void> {
  const reader = new ByteReader(server);
  await reader.read(version.length);
  server.write(version);
  await reader.read((await reader.read(1)).readUInt8());
  server.write(Buffer.of(noSecurity));
  if ((await reader.read(4)).readUInt32BE() !== 0) throw violation('the server refuses the connection');
  server.write(Buffer.of(1));
}

/** The server's part of the handshake, up to the ServerInit message, for versions 3.3, 3.7 and 3.8. */
export async function greetViewer(viewer: Duplex): Promise<void> {
  const reader = new ByteReader(viewer);
  viewer.write(version);
  const minor = /^RFB 003\.(\d{3})\n$/.exec((await reader.read(version.length)).toString('latin1'))?.[1];
  if (minor === undefined) throw violation('the client is not a VNC viewer');
  if (minor === '007' || minor === '008') {
    viewer.write(Buffer.of(1, noSecurity));
    if ((await reader.read(1)).readUInt8() !== noSecurity) throw violation('the viewer wants authentication');
    if (minor === '008') viewer.write(Buffer.alloc(4));
  } else {
    viewer.write(Buffer.of(0, 0, 0, noSecurity));
  }
  await reader.read(1);
}

export async function readServerInit(reader: ByteReader): Promise<ServerInit> {
  const head = await reader.read(8 + pixelFormatBytes);
  const name = await reader.read(bounded(head.readUInt32BE(4 + pixelFormatBytes), bounds.vncTextMaxBytes));
  return {
    width: head.readUInt16BE(0),
    height: head.readUInt16BE(2),
    pixelFormat: head.subarray(4, 4 + pixelFormatBytes),
    bytes: Buffer.concat([head, name]),
  };
}

const clientHeadBytes: ReadonlyMap<number, number> = new Map([
  [clientMessages.setPixelFormat, 4 + pixelFormatBytes],
  [clientMessages.setEncodings, 4],
  [clientMessages.updateRequest, 10],
  [clientMessages.key, 8],
  [clientMessages.pointer, 6],
  [clientMessages.cutText, 8],
  [clientMessages.extendedKey, 12],
]);

/** One whole message. Errors: REQUEST_INVALID, CONSOLE_CLOSED. */
export async function readClientMessage(reader: ByteReader): Promise<Buffer> {
  const type = (await reader.read(1)).readUInt8();
  const headBytes = clientHeadBytes.get(type);
  if (headBytes === undefined) throw violation(`unknown client message ${type}`);
  const head = Buffer.concat([Buffer.of(type), await reader.read(headBytes - 1)]);
  if (type === clientMessages.extendedKey && head[1] !== 0) throw violation('unknown QEMU client message');
  if (type === clientMessages.setEncodings)
    return Buffer.concat([head, await reader.read(4 * head.readUInt16BE(2))]);
  if (type === clientMessages.cutText)
    return Buffer.concat([head, await reader.read(bounded(head.readUInt32BE(4), bounds.vncTextMaxBytes))]);
  return head;
}

/** One whole message. `pixelBytes` is called when it begins. Errors: REQUEST_INVALID, CONSOLE_CLOSED. */
export async function readServerMessage(
  reader: ByteReader,
  pixelBytes: () => number,
): Promise<ServerMessage> {
  const parts: Buffer[] = [];
  let total = 0;
  const take = async (bytes: number): Promise<Buffer> => {
    total = bounded(total + bytes, bounds.vncUpdateMaxBytes);
    const part = await reader.read(bytes);
    parts.push(part);
    return part;
  };
  let size: Size | null = null;
  const type = (await take(1)).readUInt8();
  if (type === serverMessages.update) size = await takeRectangles(take, pixelBytes());
  else if (type === serverMessages.colourMap) await take(6 * (await take(5)).readUInt16BE(3));
  else if (type === serverMessages.cutText) await take((await take(7)).readUInt32BE(3));
  else if (type !== serverMessages.bell) throw violation(`unknown server message ${type}`);
  return { bytes: Buffer.concat(parts), size };
}

async function takeRectangles(
  take: (bytes: number) => Promise<Buffer>,
  pixelBytes: number,
): Promise<Size | null> {
  let size: Size | null = null;
  for (let left = (await take(3)).readUInt16BE(1); left > 0; left--) {
    const head = await take(12);
    const [width, height, encoding] = [head.readUInt16BE(4), head.readUInt16BE(6), head.readInt32BE(8)];
    if (encoding === encodings.raw) await take(width * height * pixelBytes);
    else if (encoding === encodings.desktopSize) size = { width, height };
    else if (encoding !== encodings.extendedKey) throw violation(`unknown encoding ${encoding}`);
  }
  return size;
}

export function isInput(message: Buffer): boolean {
  const { key, pointer, extendedKey } = clientMessages;
  return message[0] === key || message[0] === pointer || message[0] === extendedKey;
}

/** Of the encodings in a SetEncodings message, those that `readServerMessage` knows. */
export function knownEncodings(message: Buffer): number[] {
  const asked = Array.from({ length: message.readUInt16BE(2) }, (_, i) => message.readInt32BE(4 + 4 * i));
  return Object.values(encodings).filter((one) => one === encodings.raw || asked.includes(one));
}

export function setEncodings(list: readonly number[]): Buffer {
  const message = Buffer.alloc(4 + 4 * list.length);
  message.writeUInt8(clientMessages.setEncodings);
  message.writeUInt16BE(list.length, 2);
  list.forEach((encoding, index) => message.writeInt32BE(encoding, 4 + 4 * index));
  return message;
}

export function setPixelFormat(pixelFormat: Buffer): Buffer {
  return Buffer.concat([Buffer.of(clientMessages.setPixelFormat, 0, 0, 0), pixelFormat]);
}

/** Asks for the whole screen, changed or not. */
export function fullUpdateRequest({ width, height }: Size): Buffer {
  const message = Buffer.alloc(10);
  message.writeUInt8(clientMessages.updateRequest);
  message.writeUInt16BE(width, 6);
  message.writeUInt16BE(height, 8);
  return message;
}

/** An update that only resizes the viewer's screen. */
export function resizeUpdate({ width, height }: Size): Buffer {
  const message = Buffer.alloc(16);
  message.writeUInt16BE(1, 2);
  message.writeUInt16BE(width, 8);
  message.writeUInt16BE(height, 10);
  message.writeInt32BE(encodings.desktopSize, 12);
  return message;
}

/** Clients of a VM's consoles: a terminal on any byte stream, and a VNC viewer. */
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import type { Duplex, Readable, Writable } from 'node:stream';

import { ByteReader } from '../../src/lib/byte-reader.js';
import * as rfb from '../../src/lib/rfb.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';

interface Test {
  teardown(handler: () => void): void;
}

const patience = { timeoutMs: 90_000, everyMs: 2 };

/** Collects a stream's text, for tests to wait for. */
export class Transcript {
  text = '';
  private seen = 0;

  constructor(stream: Readable) {
    stream.on('data', (chunk: Buffer) => (this.text += chunk.toString('latin1')));
  }

  /** Waits for `pattern` behind the last match, and returns its first group or all of it. */
  async expect(pattern: RegExp): Promise<string> {
    const find = (): RegExpExecArray | null => pattern.exec(this.text.slice(this.seen));
    await waitUntil(() => find() !== null, patience);
    const match = find();
    if (match === null) throw new Error(`no ${pattern.source} in ${JSON.stringify(this.text.slice(-2000))}`);
    this.seen += match.index + match[0].length;
    return match[1] ?? match[0];
  }
}

export interface Program {
  readonly input: Writable;
  readonly out: Transcript;
  readonly err: Transcript;
  readonly status: Promise<number | null>;
  stop(): void;
}

export function startProgram(t: Test, file: string, args: readonly string[]): Program {
  const child = spawn(file, args);
  t.teardown(() => void child.kill('SIGKILL'));
  return {
    input: child.stdin,
    out: new Transcript(child.stdout),
    err: new Transcript(child.stderr),
    status: new Promise((resolve) => child.once('close', resolve)),
    stop: () => void child.kill('SIGTERM'),
  };
}

/** `falcon console`. */
export function startConsole(t: Test, directory: string, ...more: string[]): Program {
  const cli = join(repositoryRoot, 'dist/src/cli/main.js');
  return startProgram(t, process.execPath, [cli, 'console', directory, ...more]);
}

export class Viewer {
  /** Of the messages received so far. */
  readonly messages: Buffer[] = [];
  size: rfb.Size;
  failure: unknown = null;
  private readonly stream: Duplex;

  private constructor(stream: Duplex, size: rfb.Size) {
    this.stream = stream;
    this.size = size;
  }

  /** Like real viewers it asks for compressed encodings first, and for the next update after each. */
  static async connect(stream: Duplex): Promise<Viewer> {
    await rfb.greetServer(stream);
    const reader = new ByteReader(stream);
    const viewer = new Viewer(stream, await rfb.readServerInit(reader));
    const [tight, zrle] = [7, 16];
    const rgb565 = Buffer.of(16, 16, 0, 1, 0, 31, 0, 63, 0, 31, 11, 5, 0, 0, 0, 0);
    stream.write(rfb.setPixelFormat(rgb565));
    stream.write(rfb.setEncodings([tight, zrle, rfb.encodings.raw, rfb.encodings.desktopSize]));
    stream.write(rfb.fullUpdateRequest(viewer.size));
    viewer.receive(reader).catch((error: unknown) => (viewer.failure = error));
    return viewer;
  }

  /** Lower-case letters, digits, spaces, `/` and newlines: keys that need no shift. */
  type(text: string): void {
    const returnKey = 0xff0d;
    for (const byte of Buffer.from(text)) {
      for (const down of [1, 0]) {
        const message = Buffer.of(rfb.clientMessages.key, down, 0, 0, 0, 0, 0, 0);
        message.writeUInt32BE(byte === 0x0a ? returnKey : byte, 4);
        this.stream.write(message);
      }
    }
  }

  /** Waits until so many updates of the whole screen have come. */
  hasFullScreens(count: number): Promise<boolean> {
    const isFull = ({ length }: Buffer): boolean => length > this.size.width * this.size.height * 2;
    return waitUntil(() => this.messages.filter(isFull).length >= count, patience);
  }

  private async receive(reader: ByteReader): Promise<never> {
    for (;;) {
      const { bytes, size } = await rfb.readServerMessage(reader, () => 2);
      this.messages.push(bytes);
      this.size = size ?? this.size;
      const incremental = rfb.fullUpdateRequest(this.size);
      incremental.writeUInt8(1, 1);
      this.stream.write(incremental);
    }
  }
}

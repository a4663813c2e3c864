/** Carries one user's console session over a succession of connections to guests. */
import type { Duplex, Writable } from 'node:stream';

import { bounds } from '../../lib/bounds.js';
import { ByteReader } from '../../lib/byte-reader.js';
import { asFalconError } from '../../lib/errors.js';
import {
  clientMessages,
  encodings,
  fullUpdateRequest,
  greetViewer,
  isInput,
  knownEncodings,
  readClientMessage,
  readServerInit,
  readServerMessage,
  resizeUpdate,
  type ServerInit,
  setEncodings,
  setPixelFormat,
  type Size,
} from '../../lib/rfb.js';

export interface Relay {
  /** Passes input to the current guest, and drops it while there is none. Resolves when the user has left. */
  readUser(): Promise<void>;
  /** Makes `guest` the current one and passes its output on. Resolves when that connection has ended. */
  readGuest(guest: Duplex): Promise<void>;
}

/** Resolves when the bytes are written or lost. */
function send(to: Writable | null, bytes: Buffer): Promise<void> {
  return new Promise((resolve) => {
    if (to === null || to.destroyed || to.write(bytes)) return resolve();
    const done = (): void => {
      to.off('drain', done).off('close', done);
      resolve();
    };
    to.on('drain', done).on('close', done);
  });
}

/** Runs `work`, which reads until its stream ends. */
async function untilClosed(work: () => Promise<never>): Promise<void> {
  try {
    await work();
  } catch (error) {
    if (asFalconError(error).code !== 'CONSOLE_CLOSED') throw error;
  }
}

export class SerialRelay implements Relay {
  private readonly user: Duplex;
  private guest: Duplex | null = null;

  constructor(user: Duplex) {
    this.user = user;
  }

  readUser(): Promise<void> {
    return SerialRelay.copy(this.user, () => this.guest);
  }

  readGuest(guest: Duplex): Promise<void> {
    this.guest = guest;
    return SerialRelay.copy(guest, () => this.user);
  }

  private static copy(from: Duplex, to: () => Writable | null): Promise<void> {
    const reader = new ByteReader(from);
    return untilClosed(async () => {
      for (;;) {
        const bytes = await reader.some(bounds.consoleReplayBytes);
        await send(to(), bytes);
      }
    });
  }
}

/**
 * The viewer sees one VNC server. It gets only whole messages, and each new guest is sent the viewer's
 * settings and asked for the whole screen.
 */
export class VncRelay implements Relay {
  private readonly viewer: Duplex;
  private readonly viewOnly: boolean;
  private readonly greeted: Promise<void>;
  private guest: Duplex | null = null;
  /** What the viewer has; null until the first guest has described its screen. */
  private screen: { size: Size; pixelFormat: Buffer } | null = null;
  private encodings: readonly number[] = [encodings.raw];

  constructor(viewer: Duplex, viewOnly = false) {
    this.viewer = viewer;
    this.viewOnly = viewOnly;
    this.greeted = greetViewer(viewer);
  }

  readUser(): Promise<void> {
    const reader = new ByteReader(this.viewer);
    return untilClosed(async () => {
      await this.greeted;
      for (;;) await this.fromViewer(await readClientMessage(reader));
    });
  }

  readGuest(guest: Duplex): Promise<void> {
    const reader = new ByteReader(guest);
    return untilClosed(async () => {
      await this.greeted;
      const screen = this.begin(guest, await readServerInit(reader));
      for (;;) {
        const { bytes, size } = await readServerMessage(reader, () => screen.pixelFormat.readUInt8() / 8);
        screen.size = size ?? screen.size;
        await send(this.viewer, bytes);
      }
    });
  }

  private async fromViewer(message: Buffer): Promise<void> {
    // The guest has no clipboard.
    if (message[0] === clientMessages.cutText || (this.viewOnly && isInput(message))) return;
    if (message[0] === clientMessages.setEncodings) {
      this.encodings = knownEncodings(message);
      return send(this.guest, setEncodings(this.encodings));
    }
    if (message[0] === clientMessages.setPixelFormat && this.screen !== null)
      this.screen.pixelFormat = message.subarray(4);
    return send(this.guest, message);
  }

  private begin(guest: Duplex, init: ServerInit): NonNullable<VncRelay['screen']> {
    const { screen, viewer } = this;
    const size = { width: init.width, height: init.height };
    this.guest = guest;
    if (screen === null) {
      viewer.write(init.bytes);
      return (this.screen = { size, pixelFormat: init.pixelFormat });
    }
    const resized = size.width !== screen.size.width || size.height !== screen.size.height;
    if (resized && this.encodings.includes(encodings.desktopSize)) {
      viewer.write(resizeUpdate(size));
      screen.size = size;
    }
    guest.write(
      Buffer.concat([
        setPixelFormat(screen.pixelFormat),
        setEncodings(this.encodings),
        fullUpdateRequest(screen.size),
      ]),
    );
    return screen;
  }
}

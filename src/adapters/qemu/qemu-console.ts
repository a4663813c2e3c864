/** The serial port and the display of one QEMU process. */
import { connect, type Socket } from 'node:net';

import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { greetServer } from '../../lib/rfb.js';
import type { QmpClient } from './qmp.js';
import type { SharedFile } from './shared-file.js';

export interface ConsoleParts {
  readonly qmp: QmpClient;
  /** null: the VM has no display. */
  readonly vncSocket: string | null;
  /** For screenshots, and QEMU's descriptor of it. */
  readonly screen: SharedFile;
  readonly screenFd: number;
  /** The guest is paused for a checkpoint, which no command may prolong. */
  readonly isPaused: () => boolean;
}

export class QemuConsole {
  private readonly parts: ConsoleParts;
  private readonly listeners = new Set<(chunk: Buffer) => void>();
  private tail = Buffer.alloc(0);
  private lastScreenshot: Promise<unknown> = Promise.resolve();

  constructor(parts: ConsoleParts) {
    this.parts = parts;
  }

  /** Takes what the guest has written to its serial port. */
  receive(chunk: Buffer): void {
    this.tail = Buffer.concat([this.tail, chunk]).subarray(-bounds.consoleReplayBytes);
    for (const listener of this.listeners) listener(chunk);
  }

  /** The last output of the serial port. */
  get recent(): Buffer {
    return this.tail;
  }

  /** Returns the function that ends the subscription. */
  onSerialOutput(listener: (chunk: Buffer) => void): () => void {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }

  /** Returns how many bytes the UART has taken. They are part of every later checkpoint. Errors: QMP_FAILED, QMP_TIMEOUT. */
  async writeSerial(bytes: Buffer): Promise<number> {
    if (this.parts.isPaused()) return 0;
    const input = { chardev: 'console', data: bytes.toString('base64') };
    const answer = (await this.parts.qmp.execute('falcon-console-input', input)) as { bytes: number };
    return answer.bytes;
  }

  /** A VNC connection whose next message is ServerInit. Errors: NO_DISPLAY, CONSOLE_CLOSED. */
  async openDisplay(): Promise<Socket> {
    const path = this.requireDisplay();
    // QEMU listens by the time that it answers.
    await this.parts.qmp.execute('query-status');
    const socket = connect(path).on('error', () => socket.destroy());
    using _deadline = setTimeout(() => socket.destroy(), bounds.qmpRequestMs);
    try {
      await greetServer(socket);
      return socket;
    } catch (error) {
      socket.destroy();
      throw error;
    }
  }

  /**
   * Passes a key or pointer event to the guest. False: the guest is stopped, and QEMU would drop it. The guest must not be paused
   * during the call. Errors: QMP_FAILED, QMP_TIMEOUT.
   */
  async writeDisplay(display: Socket, message: Buffer): Promise<boolean> {
    if (this.parts.isPaused() || !(await this.runs())) return false;
    display.write(message);
    await this.settle();
    return true;
  }

  /** Resolves when QEMU has read its sockets: the second command is served in a later iteration of its main loop. */
  async settle(): Promise<void> {
    await this.runs();
    await this.runs();
  }

  /** A PNG image. Errors: NO_DISPLAY, QMP_FAILED, QMP_TIMEOUT. */
  async screenshot(): Promise<Buffer> {
    this.requireDisplay();
    const { qmp, screen, screenFd } = this.parts;
    const image = this.lastScreenshot.then(async () => {
      await qmp.execute('screendump', { filename: `/proc/self/fd/${screenFd}`, format: 'png' });
      return screen.read();
    });
    this.lastScreenshot = image.catch(() => undefined);
    return image;
  }

  private async runs(): Promise<boolean> {
    const { running } = (await this.parts.qmp.execute('query-status')) as { running: boolean };
    return running;
  }

  private requireDisplay(): string {
    const { vncSocket } = this.parts;
    if (vncSocket === null)
      throw new FalconError('NO_DISPLAY', 'use the serial console, or set vm.hardware.display to "vga"');
    return vncSocket;
  }
}

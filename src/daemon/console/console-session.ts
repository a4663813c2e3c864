/**
 * One client of the serial port or the display.
 *
 * Output is held until all input before it is replicated (src/engine/backups/input-barrier.ts), so a failover never undoes input whose
 * effect somebody has seen. The session ends when the guest here stops being the VM; the client then finds the next one.
 */
import type { Socket } from 'node:net';

import type { QemuConsole } from '../../adapters/qemu/qemu-console.js';
import { bounds } from '../../lib/bounds.js';
import { ByteReader } from '../../lib/byte-reader.js';
import { FalconError } from '../../lib/errors.js';
import { clientMessages, isInput, readClientMessage } from '../../lib/rfb.js';
import type { SideJob } from '../../lib/side-job.js';
import { sleep } from '../../lib/time.js';

/** What the console needs of the replica. */
export interface ConsoleGuest {
  /** Of the QEMU that runs here; null: none does. */
  current(): QemuConsole | null;
  /** This replica is the primary, and its guest is the VM or is booting to be it. */
  isVm(): boolean;
  bootOp(): number;
  /** See InputBarrier. */
  barrier(): Promise<boolean>;
  /** No checkpoint pauses the guest while `work` runs. */
  betweenPauses<T>(work: () => Promise<T>): Promise<T>;
}

/** The input of all sessions of a replica. */
export class InputLedger {
  private readonly barrier: () => Promise<boolean>;
  private readonly pending = new Set<Promise<boolean>>();

  constructor(barrier: () => Promise<boolean>) {
    this.barrier = barrier;
  }

  /** Notes a delivery that has begun: the guest may respond before `taken` reports whether it took anything. */
  record(taken: Promise<boolean>): void {
    // After a failure it may have.
    const replicated = taken.catch(() => true).then((took) => !took || this.barrier());
    this.pending.add(replicated);
    void replicated.finally(() => this.pending.delete(replicated));
  }

  /** Whether all input so far was replicated. */
  async replicated(): Promise<boolean> {
    return (await Promise.all(this.pending)).every(Boolean);
  }
}

export interface SessionParts {
  readonly client: Socket;
  readonly guest: ConsoleGuest;
  readonly qemu: QemuConsole;
  readonly ledger: InputLedger;
  readonly job: SideJob;
}

/** A terminal would answer these again, and its answer would be typed into the guest. */
const terminalQueries = new RegExp(String.raw`\x1b\[[\d;?>=]*[cnt]`, 'g');

export class ConsoleSession {
  private readonly parts: SessionParts;
  private readonly reader: ByteReader;
  /** Settles when all output so far has been passed to the client's socket. */
  private shown: Promise<void> = Promise.resolve();
  private heldBytes = 0;

  constructor(parts: SessionParts) {
    this.parts = parts;
    this.reader = new ByteReader(parts.client);
  }

  /** Resolves when the session has ended. */
  async serial(replay: boolean): Promise<void> {
    const { qemu } = this.parts;
    if (replay) this.show(Buffer.from(qemu.recent.toString('latin1').replace(terminalQueries, ''), 'latin1'));
    const unsubscribe = qemu.onSerialOutput((chunk) => this.show(chunk));
    await this.run(async () => {
      let rest = await this.reader.some(bounds.consoleInputBytes);
      while (rest.length > 0) {
        await this.deliver(async () => {
          const taken = await qemu.writeSerial(rest);
          rest = rest.subarray(taken);
          return taken > 0;
        });
      }
    });
    unsubscribe();
  }

  /** Resolves when the session has ended. */
  async vnc(display: Socket): Promise<void> {
    const { client, guest, qemu, ledger, job } = this.parts;
    let hadInput = false as boolean;
    job.read(display, (chunk) => this.show(chunk));
    display.once('close', () => client.destroy());
    await this.run(async () => {
      const message = await readClientMessage(this.reader);
      if (display.writableLength > bounds.vncTextMaxBytes) throw new FalconError('CONSOLE_CLOSED');
      if (!isInput(message)) return void display.write(message);
      hadInput = true;
      await this.deliver(() => guest.betweenPauses(() => qemu.writeDisplay(display, message)));
      // The keyboard controller holds only a few keys.
      if (message[0] !== clientMessages.pointer) await sleep(bounds.vncKeyDelayMs);
    });
    display.destroy();
    // QEMU releases the keys that are still down, which is input too.
    if (hadInput && this.isCurrent()) ledger.record(qemu.settle().then(() => true));
  }

  /** Repeats `takeInput` until the client leaves, breaks the protocol, or the guest changes. */
  private async run(takeInput: () => Promise<void>): Promise<void> {
    const { client, job } = this.parts;
    using _watch = setInterval(() => {
      if (!this.isCurrent()) client.destroy();
    }, bounds.pollMs);
    try {
      for (;;) {
        await job.turn();
        await job.charge(takeInput);
      }
    } catch {
      client.destroy();
    }
  }

  private isCurrent(): boolean {
    const { guest, qemu } = this.parts;
    return guest.current() === qemu && guest.isVm();
  }

  /** Repeats `attempt` until the guest takes the input. Errors: CONSOLE_CLOSED, those of `attempt`. */
  private async deliver(attempt: () => Promise<boolean>): Promise<void> {
    for (let waitMs = 1; ; waitMs = Math.min(2 * waitMs, bounds.pollMs)) {
      if (this.parts.client.destroyed || !this.isCurrent()) throw new FalconError('CONSOLE_CLOSED');
      const taken = attempt();
      this.parts.ledger.record(taken);
      if (await taken) return;
      await sleep(waitMs);
    }
  }

  /** A client that does not read is dropped: the guest never waits for it. */
  private show(chunk: Buffer): void {
    const { client, ledger } = this.parts;
    const bytes = chunk.length + bounds.consoleChunkOverheadBytes;
    this.heldBytes += bytes;
    if (this.heldBytes > bounds.consoleBacklogMaxBytes) return void client.destroy();
    this.shown = Promise.all([ledger.replicated(), this.shown]).then(([replicated]) => {
      if (replicated) client.write(chunk, () => (this.heldBytes -= bytes));
      else client.destroy();
    });
  }
}

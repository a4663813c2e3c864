/** Passes datagrams to the test VM, and times its replies on this host, so that ssh is no part of a latency. */
import type { Socket } from 'node:dgram';

import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { monotonicMs } from '../../lib/time.js';
import { testVm } from './test-vm.js';

export interface Relayed {
  /** In base64. */
  readonly datagram: string;
  readonly roundTripMs: number;
}

/** A reply begins with the same four bytes as its request. */
function idOf(datagram: Buffer): string {
  return datagram.toString('hex', 0, 4);
}

export class Relay {
  private readonly socket: Socket;
  private readonly waiting = new Map<string, (reply: Buffer | null) => void>();

  constructor(socket: Socket) {
    this.socket = socket;
    socket.on('message', (reply) => this.waiting.get(idOf(reply))?.(reply));
  }

  /** null: no reply came, as on every host but the primary's. */
  exchange(request: Buffer): Promise<Relayed | null> {
    const sentMs = monotonicMs();
    return new Promise((resolve) => {
      const settle = (reply: Buffer | null): void => {
        clearTimeout(timer);
        this.waiting.delete(idOf(request));
        resolve(reply && { datagram: reply.toString('base64'), roundTripMs: monotonicMs() - sentMs });
      };
      const timer = setTimeout(settle, bounds.selftestReplyMs, null);
      this.waiting.set(idOf(request), settle);
      this.socket.send(request, testVm.port, testVm.address, (error) => {
        if (error !== null) settle(null);
      });
    });
  }

  /** Runs `action` as the next reply arrives, ahead of all else. Errors: SELFTEST_FAILED. */
  atNextReply(action: () => void): Promise<void> {
    return new Promise((resolve, reject) => {
      const act = (): void => {
        action();
        clearTimeout(timer);
        resolve();
      };
      const timer = setTimeout(() => {
        this.socket.off('message', act);
        reject(new FalconError('SELFTEST_FAILED', 'the VM does not respond on the host of its primary'));
      }, bounds.selftestReplyMs).unref();
      this.socket.prependOnceListener('message', act);
    });
  }

  close(): void {
    for (const settle of this.waiting.values()) settle(null);
    this.socket.close();
  }
}

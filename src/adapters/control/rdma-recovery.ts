/**
 * With the `verbs` fabric: which pairs use `tcp` because RDMA has failed between them, and when they return.
 *
 * Either member refuses RDMA in its hello after a failure. From then on the one that dials keeps refusing it, until tests
 * beside the running connection have passed for a while.
 */
import { randomInt } from 'node:crypto';

import { pack } from 'msgpackr';

import { bounds } from '../../lib/bounds.js';
import { HoldDown } from '../../paths/hold-down.js';
import { mailTags } from '../../wire/engine-mail.js';
import { fieldsOf, isCount, unpacked } from '../../wire/unpacked.js';
import type { RdmaOptions, RdmaTest } from './bootstrap-types.js';

export interface RecoveryPorts {
  send(peer: number, message: Uint8Array): void;
  /** RDMA works again, and no hold-down is left. */
  recovered(peer: number): void;
}

interface TestMessage {
  readonly connection: number;
  /** Empty: the sender has no usable port, or has ended the test. */
  readonly descriptor: string;
}

interface Pair {
  readonly holdDown: HoldDown;
  isRefused: boolean;
  /** Since when all tests have passed; null: the last one has not. */
  passesSince: number | null;
  /** Doubles with each test that fails. */
  restMs: number;
  timer?: NodeJS.Timeout;
  /** Takes the peer's part of the test that runs. */
  answer?: (message: TestMessage) => void;
}

export class RdmaRecovery {
  private readonly self: number;
  private readonly options: RdmaOptions;
  private readonly ports: RecoveryPorts;
  private readonly pairs = new Map<number, Pair>();
  private readonly tests = new Map<number, RdmaTest>();

  constructor(self: number, options: RdmaOptions, ports: RecoveryPorts) {
    this.self = self;
    this.options = options;
    this.ports = ports;
  }

  /** A bit mask of the members with which this one does not use RDMA now. */
  get refused(): number {
    if (!this.options.isUp()) return 2 ** bounds.nodesMax - 1;
    return [...this.pairs].reduce((bits, [peer, { isRefused }]) => bits | (Number(isRefused) << peer), 0);
  }

  passes(peer: number): boolean {
    return this.pairOf(peer).passesSince !== null;
  }

  /** The connection over RDMA has broken, and the peer may still be alive. */
  failed(peer: number): void {
    const pair = this.pairOf(peer);
    if (!pair.isRefused) pair.holdDown.failed(performance.now());
    pair.isRefused = true;
    pair.passesSince = null;
  }

  /** The members are connected. `refused`: by either's hello. */
  met(peer: number, refused: boolean): void {
    this.forget(peer);
    if (!refused || peer > this.self) return;
    this.pairOf(peer).isRefused = true;
    this.testLater(peer);
  }

  /** The peer is gone, which explains the failure. */
  forget(peer: number): void {
    const pair = this.pairOf(peer);
    clearTimeout(pair.timer);
    Object.assign(pair, { isRefused: false, passesSince: null, restMs: bounds.pathHoldMinMs });
    this.endTest(peer);
  }

  onMessage(peer: number, bytes: Uint8Array): void {
    const { connection, descriptor } = fieldsOf<TestMessage>(unpacked(bytes.subarray(1)));
    if (!isCount(connection) || typeof descriptor !== 'string') return;
    if (peer < this.self) this.pairOf(peer).answer?.({ connection, descriptor });
    else if (descriptor === '') this.endTest(peer);
    else void this.answerTest(peer, { connection, descriptor });
  }

  close(): void {
    for (const peer of this.pairs.keys()) this.forget(peer);
  }

  private pairOf(peer: number): Pair {
    const pair = this.pairs.get(peer) ?? {
      holdDown: new HoldDown(),
      isRefused: false,
      passesSince: null,
      restMs: bounds.pathHoldMinMs,
    };
    this.pairs.set(peer, pair);
    return pair;
  }

  private testLater(peer: number): void {
    const pair = this.pairOf(peer);
    // Pairs return one after the other, so that the primary keeps its majority.
    const restMs = pair.restMs + (this.self + peer) * bounds.pathProbeMs;
    const timer = setTimeout(() => {
      void this.test(peer).then((passed) => {
        if (pair.timer === timer && pair.isRefused) this.tested(peer, passed);
      });
    }, restMs);
    pair.timer = timer;
  }

  private tested(peer: number, passed: boolean): void {
    const pair = this.pairOf(peer);
    const now = performance.now();
    this.endTest(peer);
    this.send(peer, { connection: 0, descriptor: '' });
    pair.passesSince = passed ? (pair.passesSince ?? now) : null;
    pair.restMs = passed ? bounds.pathHoldMinMs : Math.min(2 * pair.restMs, bounds.pathUnusedMs / 2);
    const isSettled = now - (pair.passesSince ?? now) >= pair.holdDown.ms;
    if (!isSettled || this.options.isBusy(peer)) return this.testLater(peer);
    pair.isRefused = false;
    this.ports.recovered(peer);
  }

  private async test(peer: number): Promise<boolean> {
    try {
      if (!this.options.isUp()) return false;
      const connection = randomInt(1, 2 ** 47);
      const test = this.beginTest(peer);
      const theirs = await this.exchange(peer, { connection, descriptor: await test.descriptor() });
      if (theirs === '') return false;
      await test.connect(connection, theirs);
      await test.write();
      return true;
    } catch {
      // The path's state reports it, and `falcon doctor` the reason.
      return false;
    }
  }

  /** Resolves to the peer's descriptor, which is empty if it has none or does not answer. */
  private exchange(peer: number, message: TestMessage): Promise<string> {
    return new Promise((resolve) => {
      setTimeout(() => resolve(''), bounds.rdmaRetestMs).unref();
      this.pairOf(peer).answer = ({ connection, descriptor }) => {
        if (connection === message.connection) resolve(descriptor);
      };
      this.send(peer, message);
    });
  }

  private async answerTest(peer: number, { connection, descriptor }: TestMessage): Promise<void> {
    const open = async (): Promise<string> => {
      const test = this.beginTest(peer);
      const own = await test.descriptor();
      await test.connect(connection, descriptor);
      return own;
    };
    this.send(peer, { connection, descriptor: this.options.isUp() ? await open().catch(() => '') : '' });
  }

  private beginTest(peer: number): RdmaTest {
    this.endTest(peer);
    const test = this.options.test(peer);
    this.tests.set(peer, test);
    return test;
  }

  private endTest(peer: number): void {
    this.tests.get(peer)?.close();
    this.tests.delete(peer);
  }

  private send(peer: number, message: TestMessage): void {
    this.ports.send(peer, Uint8Array.of(mailTags.rdmaTest, ...pack(message)));
  }
}

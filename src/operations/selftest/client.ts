/** The test VM's client. It sends requests at a steady rate, whatever becomes of them, and remembers what was acknowledged. */
import type { Relayed } from '../../hosts/selftest/relay.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { monotonicMs } from '../../lib/time.js';
import { decodeReply, encodeRequest, faultKinds, guestLimits, type Reply, type Request } from './protocol.js';

export interface Answer extends Reply {
  /** By this machine's clock. */
  readonly sentMs: number;
  readonly receivedMs: number;
  /** On the primary's host. */
  readonly roundTripMs: number;
}

export interface Load {
  readonly kind: 'status' | 'write';
  readonly dirtyBytesPerSecond: number;
  /** One vCPU never halts. */
  readonly busy?: true;
}

export const noLoad: Load = { kind: 'status', dirtyBytesPerSecond: 0 };

export interface ClientOptions {
  readonly send: (datagram: Buffer) => readonly Promise<Relayed | null>[];
  readonly intervalMs: number;
  /** For each thing that it waits for. */
  readonly patienceMs: number;
  readonly interrupt: Pick<Interrupt, 'check' | 'pause'>;
}

export class Client {
  /** A key is there twice if two primaries have answered its request. */
  readonly acknowledged: { readonly key: number; readonly value: number }[] = [];
  /** The highest counts in any reply, in the order of `faultKinds`. */
  faults = faultKinds.map(() => 0);
  /** The reply to the latest request that has one. */
  newest: Answer | null = null;
  /** So many keys have been sent. */
  keys = 0;
  /** Raise it to have all memory checked. */
  sweep = 0;
  private readonly options: ClientOptions;
  private readonly timer: NodeJS.Timeout;
  private readonly listeners = new Set<(answer: Answer) => void>();
  private load = noLoad;
  private lastId = 0;
  private pages = 0;
  private tickMs = monotonicMs();
  private failure: FalconError | null = null;

  constructor(options: ClientOptions) {
    this.options = options;
    this.timer = setInterval(() => this.tick(), options.intervalMs);
  }

  stop(): void {
    clearInterval(this.timer);
  }

  setLoad(load: Load): void {
    this.load = load;
    this.pages = this.newest?.pages ?? 0;
  }

  /** Waits for a reply to a request that is sent from now on. Errors: those of `until`. */
  async fresh(): Promise<Answer> {
    const { lastId } = this;
    await this.until(() => (this.newest?.id ?? 0) > lastId);
    return this.newest!;
  }

  /** Errors: SELFTEST_FAILED with `failed`, INTERRUPTED, HOST_UNREACHABLE. */
  async until(
    done: () => boolean | Promise<boolean>,
    failed = (): string => 'the VM does not respond',
  ): Promise<void> {
    const { interrupt, patienceMs, intervalMs } = this.options;
    for (
      const end = monotonicMs() + patienceMs;
      ;
      await interrupt.pause(Math.max(intervalMs, bounds.pollMs))
    ) {
      interrupt.check();
      if (this.failure !== null) throw this.failure;
      if (await done()) return;
      if (monotonicMs() >= end) throw new FalconError('SELFTEST_FAILED', failed());
    }
  }

  /** The replies that arrive during `work`. */
  async record(work: (answers: readonly Answer[]) => Promise<unknown>): Promise<Answer[]> {
    const answers: Answer[] = [];
    const listener = (answer: Answer): void => void answers.push(answer);
    this.listeners.add(listener);
    using _ = onExit(() => this.listeners.delete(listener));
    await work(answers);
    return answers;
  }

  /** The values of `guestLimits.keysPerRead` keys. */
  async read(firstKey: number): Promise<readonly number[]> {
    let values: readonly number[] | undefined;
    await this.until(async () => {
      const id = this.send('read', firstKey);
      // The guest replies in order, so a request that a later one has overtaken is lost.
      const answers = await this.record(() => this.until(() => (this.newest?.id ?? 0) >= id));
      values = answers.find((answer) => answer.id === id)?.values;
      return values !== undefined;
    });
    return values!;
  }

  private tick(): void {
    const now = monotonicMs();
    const pagesPerSecond = this.load.dirtyBytesPerSecond / bounds.guestPageBytes;
    // A guest that has fallen behind makes up for a second at most.
    const most = (this.newest?.pages ?? 0) + pagesPerSecond;
    this.pages = Math.min(this.pages + (pagesPerSecond * (now - this.tickMs)) / 1000, most);
    this.tickMs = now;
    if (this.load.kind === 'status') this.send('status', 0);
    else if (this.keys < guestLimits.keys) this.send('write', this.keys++);
    else
      this.failure ??= new FalconError('SELFTEST_FAILED', "the run takes so long that the VM's disk is full");
  }

  private send(kind: Request['kind'], key: number): number {
    const id = ++this.lastId;
    const seenClock = this.newest?.clock ?? 0n;
    const busy = this.load.busy === true;
    const request = { id, kind, key, seenClock, pages: Math.floor(this.pages), sweep: this.sweep, busy };
    const sentMs = monotonicMs();
    for (const exchange of this.options.send(encodeRequest(request)))
      exchange
        .then((relayed) => relayed && this.take(request, sentMs, relayed))
        .catch((error: unknown) => (this.failure ??= asFalconError(error)));
    return id;
  }

  private take({ kind, key }: Request, sentMs: number, { datagram, roundTripMs }: Relayed): void {
    const reply = decodeReply(Buffer.from(datagram, 'base64'));
    const answer = { ...reply, sentMs, receivedMs: monotonicMs(), roundTripMs };
    if (kind === 'write') this.acknowledged.push({ key, value: reply.values[0]! });
    if (reply.id > (this.newest?.id ?? 0)) this.newest = answer;
    this.faults = this.faults.map((count, at) => Math.max(count, reply.faults[at]!));
    for (const listener of this.listeners) listener(answer);
  }
}

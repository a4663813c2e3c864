/** The result of the self-test. It is put together field by field, so no secret or configuration gets into it. */
import type { EventRecord } from '../../api/admin/events.js';
import { asFalconError } from '../../lib/errors.js';
import type { TestedHost } from './agents.js';
import { faultKinds } from './protocol.js';

const checkNames = ['start', 'load', 'audit', 'failover', 'writes', ...faultKinds, 'cleanup'] as const;
export type CheckName = (typeof checkNames)[number];

export interface Check {
  readonly name: CheckName;
  /** `skipped`: a failure ended the run before this check was complete. */
  readonly result: 'pass' | 'fail' | 'skipped';
  readonly detail: string;
}

/** Medians of a request that the guest answers from memory, and of one for which it writes and flushes. */
export interface Latencies {
  readonly replyMs: number;
  readonly writeMs: number;
}

export interface DirtyStep {
  readonly offeredBytesPerSecond: number;
  readonly bytesPerSecond: number;
  readonly replyMs: number;
  /** Why the offered rate was not sustained; null: it was. */
  readonly limit: 'throughput' | 'latency' | 'protection' | null;
}

export interface Failover {
  readonly from: string;
  readonly to: string;
  /** The longest time between two replies. */
  readonly outageMs: number;
}

/** Filled in as the run proceeds. null: it did not get so far. */
export interface Observations {
  hosts: readonly TestedHost[];
  vm: {
    readonly fabric: string;
    readonly accelerator: string;
    readonly cpuModel: string | null;
    readonly cpus: number;
    readonly qemuVersion: string | null;
  } | null;
  latency: Readonly<Record<'unreplicated' | 'protected' | 'added', Latencies>> | null;
  dirtyRate: { readonly bytesPerSecond: number; readonly steps: readonly DirtyStep[] } | null;
  readonly failovers: Failover[];
  events: readonly EventRecord[];
}

export interface SelftestReport extends Readonly<Observations> {
  readonly ok: boolean;
  readonly checks: readonly Check[];
}

export class Checks {
  private readonly decided = new Map<CheckName, Check>();

  get all(): Check[] {
    return checkNames.map((name) => this.decided.get(name) ?? { name, result: 'skipped', detail: '' });
  }

  get failed(): boolean {
    return this.all.some(({ result }) => result === 'fail');
  }

  pass(name: CheckName, detail: string): void {
    this.decide({ name, result: 'pass', detail });
  }

  fail(name: CheckName, detail: string): void {
    this.decide({ name, result: 'fail', detail });
  }

  /** An error of `work` fails the check, and is passed on. */
  async during<T>(name: CheckName, work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      const { code, detail, message } = asFalconError(error);
      this.fail(name, code === 'SELFTEST_FAILED' ? detail : `${code}: ${message}`);
      throw error;
    }
  }

  /** The first failure stands. */
  private decide(check: Check): void {
    if (this.decided.get(check.name)?.result !== 'fail') this.decided.set(check.name, check);
  }
}

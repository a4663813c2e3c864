/**
 * Isolates the VM of a site that another has replaced (src/guest/tenure.ts). Each server reads its repository's owner at
 * intervals, the primary more often. After a start, or a time without a primary, each server reads it before it may serve, and waits a few seconds
 * at most for that.
 */
import { askRepository } from '../../api/archive/ask-repository.js';
import {
  inheritedSchedule,
  type MachineIdentity,
  reportOf,
  type RepositoryState,
  type StateRequest,
} from '../../api/archive/repository-state.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { majorityOf } from '../../guest/protection.js';
import { nextOrder, type ScheduleOrder, tenureOf } from '../../guest/schedule.js';
import { successorOf, type Tenure, tenureAfter } from '../../guest/tenure.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { inEngine, type SideJob, type Warn } from '../../lib/side-job.js';
import { monotonicMs } from '../../lib/time.js';

export interface OwnerWatchPorts {
  readonly engine: ReplicaEngine;
  readonly cluster: string;
  /** null: this member runs no guest, and so reads no repository. */
  readonly machine: MachineIdentity | null;
  /** Why this host may not use the target; null: it may. */
  whyRefused(target: string): string | null;
  /** Called on the primary, once the cluster record has it. */
  onReplaced(successor: string, target: string): void;
  readonly warn: Warn;
  readonly ask?: typeof askRepository;
}

/** When this process last knew of a primary, and waited for no answer. A replica that restarts for a hot-plug stays in its process. */
let confirmedAt = -Infinity;

export class OwnerWatch {
  private readonly ports: OwnerWatchPorts;
  private found: { readonly target: string; readonly state: RepositoryState } | null = null;
  /** The VM is isolated until then, or until the next answer. Infinity: the time begins with the next primary. */
  private waitsUntil: number;
  private ledAt = monotonicMs();
  private asking: AbortController | null = null;
  /** A primary asks at once when it or the schedule is new. */
  private asked: { readonly view: number; readonly order: ScheduleOrder | undefined } | null = null;
  private dueAt = 0;
  private failures = 0;
  private isRecording = false;

  /** It isolates the VM at once, before the engine can boot it. */
  constructor(ports: OwnerWatchPorts) {
    this.ports = ports;
    const continues = this.ledAt - confirmedAt <= bounds.leaderlessMs;
    this.waitsUntil = continues ? 0 : this.ledAt + bounds.replacedCheckMs;
    this.isolate();
  }

  /** The repository's last answer; null: there is none. */
  get state(): RepositoryState | null {
    return this.found?.target === this.tenure?.target ? (this.found?.state ?? null) : null;
  }

  /** The cluster that has replaced this one; null: none is known to have. */
  get successor(): string | null {
    return successorOf(this.ports.cluster, this.tenure, this.state);
  }

  start(job: SideJob): void {
    job.every(bounds.ownerTickMs, () => this.look());
    job.defer(() => this.abort());
    if (this.waitsUntil > 0) this.waitsUntil = monotonicMs() + bounds.replacedCheckMs;
    this.ledAt = monotonicMs();
    this.look();
  }

  look(): void {
    const { engine } = this.ports;
    const now = monotonicMs();
    this.watchPrimary(now);
    const { view } = engine.core.status;
    const isNew = this.asked?.view !== view || this.asked.order !== this.order;
    // A request to a former repository may hang.
    if (tenureOf(this.asked?.order)?.target !== this.tenure?.target) this.abort();
    const isDue = now >= this.dueAt || (engine.role === 'primary' && isNew);
    if (this.asking === null && this.waitsUntil !== Infinity && isDue) void this.ask();
    if (now >= this.waitsUntil) this.waitsUntil = 0;
    if (this.waitsUntil === 0) confirmedAt = this.ledAt;
    this.isolate();
    if (engine.role === 'primary') void this.record(view);
    else this.passOn();
  }

  private get order(): ScheduleOrder | undefined {
    return this.ports.engine.vm.record.current.schedule;
  }

  private get tenure(): Tenure | null {
    return tenureOf(this.order);
  }

  /** A primary that is cut off may not know that it is deposed. */
  private get hasPrimary(): boolean {
    const { role, primary, vm } = this.ports.engine;
    if (role !== 'primary') return primary !== null && vm.roster.isReachable(primary);
    const members = vm.verdict()?.members ?? [];
    return members.filter(({ standing }) => standing !== 'unreachable').length >= majorityOf(members.length);
  }

  /** A site that has not served for a while may have been replaced for that reason. */
  private watchPrimary(now: number): void {
    if (now - this.ledAt > bounds.leaderlessMs) {
      [this.waitsUntil, this.dueAt] = [Infinity, 0];
      this.abort();
    }
    if (this.tenure !== null && !this.hasPrimary) return;
    this.ledAt = now;
    if (this.waitsUntil === Infinity) this.waitsUntil = now + bounds.replacedCheckMs;
  }

  private abort(): void {
    this.asking?.abort();
    this.asking = null;
  }

  private isolate(): void {
    const { engine, machine } = this.ports;
    const { successor, tenure } = this;
    const isIsolated = tenure !== null && (successor !== null || (this.waitsUntil > 0 && machine !== null));
    inEngine(() =>
      engine.vm.isolate(isIsolated ? { repository: tenure.target, replacedBy: successor } : null),
    );
  }

  private async ask(): Promise<void> {
    const { engine, machine, warn, ask = askRepository } = this.ports;
    const { tenure, order } = this;
    if (tenure === null || machine === null) return;
    const { target } = tenure;
    const { signal } = (this.asking = new AbortController());
    this.asked = { view: engine.core.status.view, order };
    try {
      const why = this.ports.whyRefused(target);
      if (why !== null) throw new Error(why);
      const state = await ask(target, this.requestOf(tenure, machine), {
        signal,
        timeoutMs: bounds.repositoryHangMs,
      });
      if (signal.aborted) return;
      this.found = { target, state };
      this.failures = 0;
    } catch (error) {
      if (signal.aborted) return;
      if (this.failures++ === 0) warn(`the owner of ${target} cannot be read: ${messageOf(error)}`);
    }
    const retryMs = this.failures === 0 ? Infinity : bounds.ownerRetryMs * this.failures;
    const now = monotonicMs();
    this.dueAt =
      now + (engine.role === 'primary' ? Math.min(retryMs, bounds.ownerCheckMs) : bounds.ownerBackupCheckMs);
    this.asking = null;
    // Another server may reach the repository, and pass its answer on.
    this.waitsUntil = this.failures === 0 ? 0 : Math.min(this.waitsUntil, now + bounds.ownerRetryMs);
    this.look();
  }

  /** Only the primary changes the repository, since another member's record may be old. */
  private requestOf(tenure: Tenure, machine: MachineIdentity): StateRequest {
    const { engine, cluster } = this.ports;
    const { repository: id, term, isClaimed } = tenure;
    const schedule = this.order?.schedule;
    if (engine.role !== 'primary') return {};
    if (isClaimed === true) return { cluster, take: { ...machine, id, term: id === null ? null : term } };
    return schedule?.repository === id && id !== null ? { cluster, ...reportOf(schedule) } : {};
  }

  /** The primary may lack the mount or the key. The members merge their records, so a successor needs no commit. */
  private passOn(): void {
    const { order, tenure: known, state } = this;
    if (order === undefined || known === null || state === null || known.successor !== undefined) return;
    const tenure = tenureAfter(this.ports.cluster, known, state);
    if (tenure.successor === undefined) return;
    const next = nextOrder(order, { schedule: order.schedule, tenure }, order.view, Date.now());
    inEngine(() => this.ports.engine.vm.record.adoptSchedule(next));
  }

  /** A change that fails is repeated at the next look. */
  private async record(view: number): Promise<void> {
    const { engine, cluster } = this.ports;
    const { order, tenure: known, state } = this;
    if (this.isRecording || known === null || state === null) return;
    const tenure = tenureAfter(cluster, known, state);
    if (tenure === known) return;
    const hasTaken = known.isClaimed === true && tenure.successor === undefined;
    const schedule = order?.schedule ?? (hasTaken ? inheritedSchedule(state, known.target) : null);
    const next = nextOrder(order, { schedule, tenure }, view, Date.now());
    this.isRecording = true;
    await inEngine(() => engine.vm.record.commit({ schedule: next }, view));
    this.isRecording = false;
    const successor = this.tenure?.successor;
    if (successor !== undefined && successor !== known.successor)
      this.ports.onReplaced(successor, known.target);
  }
}

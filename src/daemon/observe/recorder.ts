/** Journals what this replica does: its start and stop, elections, resyncs and operators' requests. */
import { disruptionEvent, type EventRecord, type ReplicaEvent } from '../../api/admin/events.js';
import type { Cause } from '../../backups/types.js';
import type { Activity, ElectionCause } from '../../engine/activity.js';
import type { FailoverTimes } from '../../engine/members/failover-clock.js';
import type { DisruptionRecord } from '../../guest/disruptions.js';
import { bounds } from '../../lib/bounds.js';
import type { FalconError } from '../../lib/errors.js';
import { version } from '../../lib/formats.js';
import { formatBytes } from '../../lib/units.js';
import type { TransferRecord } from '../../transfer/types.js';
import { MemberNames } from '../member-names.js';

export interface RecorderPorts {
  readonly node: string;
  /** Of all members, by their index. */
  readonly names: readonly string[];
  view(): number;
  now(): number;
  write(event: EventRecord): void;
}

export interface Entry {
  readonly source: 'replica' | 'operator' | 'placement';
  readonly event: ReplicaEvent;
  readonly detail: string;
  readonly reason: string;
  readonly failed?: boolean;
  readonly durationMs?: number;
  /** Absent: now. */
  readonly at?: Date;
}

const resyncCauses: Readonly<Record<Cause, string>> = {
  fill: 'it had no guest',
  diverged: 'its output had diverged',
  output: 'output was waiting for it',
  operator: 'an operator requested it',
  console: 'it lacked console input',
  handover: 'leadership was being transferred to it',
  spare: 'it was out of sync',
  mode: 'it was switching between active and passive',
  checked: 'a scrub had found its disks damaged',
  mended: 'a full resync was requested',
};

/** Resyncs can repeat these without end. */
const repeatedCauses: readonly DisruptionRecord['cause'][] = [
  'resync',
  'no-state',
  'staging-failed',
  'serves-alone',
];

export class Recorder {
  private readonly ports: RecorderPorts;
  /** Resyncs that can repeat without end, by target and kind. */
  private readonly repeats = new Map<string, { readonly until: number; omitted: number }>();
  private lastElection = '';

  constructor(ports: RecorderPorts) {
    this.ports = ports;
  }

  record({ source, event, detail, reason, failed = false, durationMs, at = new Date() }: Entry): EventRecord {
    const { ports } = this;
    const record: EventRecord = {
      at: at.toISOString(),
      node: ports.node,
      view: ports.view(),
      source,
      scope: 'service',
      severity: failed ? 'recoverable' : 'corrected',
      detail: detail.slice(0, bounds.logLineMaxChars),
      decision: event,
      reason: reason.slice(0, bounds.logLineMaxChars),
      afterMs: 0,
      ...(durationMs !== undefined && { durationMs: Math.round(durationMs) }),
    };
    ports.write(record);
    return record;
  }

  /** `previous`: the journal's last start or stop. */
  started(previous: EventRecord | undefined): void {
    const crashed = previous?.decision !== 'stop' ? '; no stop of its last run is recorded' : '';
    const reason = `version ${version}${previous === undefined ? '' : crashed}`;
    this.record({ source: 'replica', event: 'start', detail: `${this.ports.node} started`, reason });
  }

  stopped(error: FalconError | null): void {
    const reason = error === null ? 'on request' : `${error.code}: ${error.message}`;
    const detail = `${this.ports.node} stopped`;
    this.record({ source: 'replica', event: 'stop', detail, reason, failed: error !== null });
  }

  observe(activity: Activity): void {
    const { node, names } = this.ports;
    if (activity.type === 'session') return this.session(activity.record);
    if (activity.type === 'disruption') return this.disruption(activity.record);
    if (activity.type === 'elected') {
      this.lastElection = causeText(activity.cause, names);
      const detail = `${node} is primary of view ${this.ports.view()}`;
      const { durationMs } = activity;
      this.record({ source: 'replica', event: 'election', detail, reason: this.lastElection, durationMs });
    } else if (activity.type === 'stepped-down') {
      const reason = new MemberNames(names).in(activity.reason);
      this.record({ source: 'replica', event: 'step-down', detail: `${node} is no longer primary`, reason });
    }
  }

  /** A failover with its cause and duration, which runs from the old primary's last heartbeat to the open gate. */
  explainFailover(event: EventRecord, takeover: FailoverTimes | null): EventRecord {
    if (event.decision !== 'failover' || takeover?.view !== event.view) return event;
    const { detectMs, electMs, catchUpMs, gateMs } = takeover;
    const durationMs = Math.round(detectMs + electMs + catchUpMs + gateMs);
    return { ...event, reason: `${event.reason} (${this.lastElection})`, durationMs };
  }

  private disruption(record: DisruptionRecord): void {
    const { ports } = this;
    const { act, cause, allowed } = record;
    // These have their own events, which run `guard.notify`.
    if (allowed && (act === 'boot' || act === 'freeze')) return;
    const repeats = !allowed || repeatedCauses.includes(cause);
    const omitted = repeats ? this.admit(`${act} ${cause} ${allowed}`) : 0;
    if (omitted === null) return;
    const event = disruptionEvent(record, ports.node);
    const reason = `${new MemberNames(ports.names).in(event.reason)}${moreText(omitted)}`;
    ports.write({
      ...{ at: new Date().toISOString(), node: ports.node, view: ports.view(), scope: 'service', afterMs: 0 },
      ...event,
      reason: reason.slice(0, bounds.logLineMaxChars),
    });
  }

  private session(record: TransferRecord): void {
    const { peer, cause, reason, ok, why, based, continues, durationMs } = record;
    const whole = reason === 'fill' || reason === 'mended';
    // Output of a non-deterministic service waits for many incremental checkpoints a second. Those are metrics.
    const routine = ok ? based && !whole && reason !== 'diverged' : reason === 'turn';
    if (routine || continues === true) return;
    const omitted = ok && whole ? 0 : this.admit(`${peer} ${cause} ${ok}`);
    if (omitted === null) return;
    const what = `${reason === 'fill' ? 'initial sync' : 'resync'} of ${this.ports.names[peer]}`;
    const cost = `${formatBytes(record.bytes)}, pause ${Math.round(record.pauseMs)} ms`;
    this.record({
      source: 'replica',
      event: 'resync',
      detail: ok ? `${what} completed (${cost})` : `${what} aborted (${why})`,
      reason: `${resyncCauses[cause]}${moreText(omitted)}`,
      failed: !ok,
      durationMs,
    });
  }

  /** How many of this kind were omitted before; null: this one is omitted too. */
  private admit(kind: string): number | null {
    const now = this.ports.now();
    const last = this.repeats.get(kind);
    if (last !== undefined && now < last.until) {
      last.omitted += 1;
      return null;
    }
    this.repeats.set(kind, { until: now + bounds.eventsRepeatMs, omitted: 0 });
    return last?.omitted ?? 0;
  }
}

function moreText(omitted: number): string {
  return omitted === 0 ? '' : ` (and ${omitted} more since the last such event)`;
}

function causeText(cause: ElectionCause, names: readonly string[]): string {
  switch (cause.type) {
    case 'startup':
      return 'there was no primary after its start';
    case 'transfer':
      return `${names[cause.from]} transferred leadership`;
    case 'timeout':
      return `the heartbeats of ${names[cause.of]} stopped`;
    case 'regained':
      return 'it had stepped down, and no other member was elected';
  }
}

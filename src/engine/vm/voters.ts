/**
 * Checks, on the primary, that each voter stores new entries promptly (src/guest/vote-lag.ts). An idle log
 * gets a no-op entry as a probe.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { VoteLags, type Voter } from '../../guest/vote-lag.js';
import { type DataPlane, entryKinds, type PlaneProgress } from '../../ports/data-plane.js';
import type { Op } from '../../wire/viewstamp.js';
import type { EnginePorts, ReadinessOptions } from '../types.js';
import type { LeadingFacts } from './boots.js';

export interface VotersPorts extends Pick<EnginePorts, 'log'> {
  readonly plane: Pick<DataPlane, 'propose'>;
  /**
   * Whether a leadership transfer is in progress. Its target needs the whole log, so no probe is appended.
   */
  isTransferringLeadership(): boolean;
}

export class Voters {
  private readonly options: Pick<ReadinessOptions, 'voteLagMs' | 'idleEntryMs'>;
  private readonly ports: VotersPorts;
  private lags = new VoteLags(Infinity, 0, 0);
  private late: readonly NodeId[] = [];
  private lastEntry = { op: 0, at: 0 };

  constructor(options: Voters['options'], ports: VotersPorts) {
    this.options = options;
    this.ports = ports;
  }

  onLeading(startOp: Op, now: Milliseconds): void {
    this.lags = new VoteLags(this.options.voteLagMs, startOp, now);
    this.late = [];
  }

  /**
   * Returns the voters that could not commit a new view promptly, with their lag. A lag of 0 means that the
   * voter has yet to store the view's first entry.
   */
  lagsOf({ now, progress, survey }: LeadingFacts): ReadonlyMap<NodeId, Milliseconds> {
    const voters = survey.members.flatMap(({ node, report }): Voter[] => {
      const storedOp = node === survey.own.node ? progress.durableOp : progress.acked[node];
      if (storedOp == null || report === null) return [];
      return [{ node, storedOp, fsyncMs: report.fsyncMs }];
    });
    // Entries whose fsync is deferred do not count as lag yet.
    const storedOp = Math.max(progress.commitOp, Math.min(progress.durableOp, progress.log.dueOp));
    return this.lags.update(now, storedOp, voters);
  }

  tick(facts: LeadingFacts): void {
    const late = [...this.lagsOf(facts)].filter(([, lagMs]) => lagMs > 0).map(([node]) => node);
    for (const peer of late.filter((node) => !this.late.includes(node)))
      this.ports.log('warn', 'LOG_LAGGING: a member stores the log too late to count as a voter', { peer });
    this.late = late;
    this.probe(facts.now, facts.progress);
  }

  private probe(now: Milliseconds, { lastOp, acked, gate }: PlaneProgress): void {
    if (lastOp !== this.lastEntry.op) this.lastEntry = { op: lastOp, at: now };
    const { idleEntryMs, voteLagMs } = this.options;
    const idleMs = now - this.lastEntry.at;
    // A voter that has caught up counts again only with its next entry. So probe soon, even while the VM is
    // off.
    const awaitsEntry = this.late.some((node) => acked[node] === lastOp);
    const isDue = awaitsEntry ? idleMs >= voteLagMs / 10 : idleMs >= idleEntryMs && gate === 'open';
    if (!isDue || this.ports.isTransferringLeadership()) return;
    this.lastEntry.at = now;
    this.ports.plane.propose(entryKinds.noop, new Uint8Array());
  }
}

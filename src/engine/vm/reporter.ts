/**
 * Sends this replica's status report (its guest, disks and faults) to the other members: at intervals, and at
 * once after a change that they act on.
 */
import type { Milliseconds } from '../../consensus/types.js';
import type { DataPlane } from '../../ports/data-plane.js';
import { encodeGuestReport, type GuestReport } from '../../wire/engine-mail.js';
import type { Op } from '../../wire/viewstamp.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { Peers } from '../members/peers.js';
import type { Roster } from './roster.js';

export interface ReporterPorts {
  readonly plane: Pick<DataPlane, 'progress' | 'sendMail'>;
  readonly keeper: Pick<GuestKeeper, 'summary'>;
  readonly roster: Pick<Roster, 'holders' | 'report'>;
  readonly peers: Pick<Peers, 'connected'>;
  now(): Milliseconds;
  stopped(): boolean;
  host(): Pick<
    GuestReport,
    'faults' | 'resyncTurn' | 'faultAt' | 'recheckedFor' | 'departing' | 'machine' | 'restarts'
  >;
  /** The op of the newest view-start entry that the log has delivered. */
  viewStartOp(): Op;
}

export class Reporter {
  private readonly intervalMs: Milliseconds;
  private readonly ports: ReporterPorts;
  private reported = { at: -Infinity, digest: '' };

  constructor(intervalMs: Milliseconds, ports: ReporterPorts) {
    this.intervalMs = intervalMs;
    this.ports = ports;
  }

  isDue(now: Milliseconds): boolean {
    return now >= this.reported.at + this.intervalMs || this.digest !== this.reported.digest;
  }

  soon(): void {
    this.reported = { at: -Infinity, digest: '' };
  }

  report(): void {
    const { plane, roster } = this.ports;
    if (this.ports.stopped()) return;
    this.reported = { at: this.ports.now(), digest: this.digest };
    const { commitOp, framesHeard } = plane.progress();
    this.send(roster.report(roster.holders.asOf(commitOp), framesHeard));
  }

  /**
   * Sends the last report, at a stop. It is valid as of the commit op, because only a later entry can give
   * this replica's next process a guest. `recovering` is set, because this process no longer votes.
   */
  reportStop(): void {
    const { commitOp, framesHeard } = this.ports.plane.progress();
    this.send({ ...this.ports.roster.report(commitOp, framesHeard), recovering: true });
  }

  private get digest(): string {
    const { conditions, admittedBootOp } = this.ports.keeper.summary;
    const urgent = conditions.filter((one) => one !== 'lagging');
    const { faults, resyncTurn, faultAt, recheckedFor, departing, machine, restarts } = this.ports.host();
    const host = [faults, resyncTurn, faultAt, recheckedFor, departing, machine, restarts];
    return [this.ports.viewStartOp(), admittedBootOp, urgent, ...host].join(' ');
  }

  private send(report: GuestReport): void {
    const { peers, plane } = this.ports;
    const message = encodeGuestReport(report);
    for (const peer of peers.connected) plane.sendMail(peer, message);
  }
}

/**
 * Switches each backup between active and passive mode, as the policy in src/backups/mode.ts requires. Each
 * switch takes one resync.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import {
  type BackupMode,
  BackupModePolicy,
  type CanaryState,
  defaultBackupPolicy,
} from '../../backups/mode.js';
import type { Backup } from '../../backups/backup.js';
import { hasMember } from '../../guest/in-sync.js';
import { bounds } from '../../lib/bounds.js';
import type { DataPlane, PlaneProgress } from '../../ports/data-plane.js';
import type { PeerFacts } from '../../backups/types.js';
import type { HostReport } from '../../wire/engine-mail.js';
import type { GuestQueue } from '../vm/guest-queue.js';
import type { Survey } from '../vm/roster.js';
import type { SessionDriver } from '../sessions/driver.js';
import type { EngineOptions, EnginePorts } from '../types.js';

export interface KindsPorts extends Pick<EnginePorts, 'log'> {
  readonly plane: Pick<DataPlane, 'streamDrop'>;
  readonly transfer: Pick<SessionDriver, 'sessions' | 'active' | 'ask' | 'isFailing'>;
  readonly queue: Pick<GuestQueue, 'generations'>;
  stateOf(peer: NodeId): Backup['state'];
}

export class BackupKinds {
  private readonly policy: BackupModePolicy;
  private readonly ports: KindsPorts;
  /** The one backup that becomes active first, in a trial of active mode. */
  private canary: NodeId | undefined;
  /** The trial's first backup has become active, so any further resync of it means that the trial failed. */
  private canaryRuns = false;
  private requestAt: Milliseconds = 0;
  /**
   * Whether the last primary, which may be this replica, chose active mode. That the backups' guests are
   * running does not by itself show such a choice.
   */
  private primaryChoseActive = false;

  constructor({ backups = 'active', backupPolicy = defaultBackupPolicy }: EngineOptions, ports: KindsPorts) {
    this.policy = new BackupModePolicy(backups, backupPolicy);
    this.ports = ports;
  }

  get mode(): BackupMode {
    return this.policy.current;
  }

  get choseActive(): boolean {
    return this.primaryChoseActive;
  }

  /** Records the mode that the current primary reports, so that this replica keeps it after a failover. */
  follow({ choseActive }: HostReport): void {
    this.primaryChoseActive = choseActive;
  }

  /** Called when this replica becomes the primary. */
  lead({ members }: Survey): void {
    const runs = members.some(({ report }) => report?.phase === 'running');
    this.policy.lead(!runs ? null : this.primaryChoseActive ? 'active' : 'passive');
  }

  /**
   * Whether the peer should be passive. A reserved member must be active: `falcon backup` is saving its
   * disks, and QEMU's snapshot would miss the writes of the checkpoint stream.
   */
  wantsPassive({ node, reserved }: PeerFacts): boolean {
    const passive = this.policy.triesCanary ? node !== this.canary : this.mode.mode === 'passive';
    return passive && !reserved;
  }

  /** Whether a difference is repaired. That of a trial's first backup ends the trial instead. */
  staysActive(peer: PeerFacts): boolean {
    return !this.policy.triesCanary && !this.wantsPassive(peer);
  }

  /**
   * Feeds measurements to the policy that chooses active or passive backups. Called on a primary whose guest
   * is the VM, before any session begins.
   */
  measure(now: Milliseconds, progress: PlaneProgress, peers: readonly PeerFacts[], wanted: number): void {
    const before = this.mode.mode;
    this.followCanary(peers);
    const joins = this.ports.transfer.sessions.some(
      ({ reason }) => before === 'passive' || reason === 'fill',
    );
    this.policy.step({
      now,
      ...progress.left,
      ...progress.stream.totals,
      diskMiB: this.ports.queue.generations?.writes ?? 0,
      unsettled: joins || this.toSwitch(peers) !== undefined,
      canary: this.canaryState(peers, wanted),
      obstacle: progress.stream.supported ? null : 'unsupported',
    });
    this.primaryChoseActive = this.policy.choseActive;
    const { mode, reason } = this.mode;
    if (mode !== before) this.ports.log('info', `backups become ${mode}`, { reason });
  }

  /** Requests the next mode switch. Backups switch one at a time, so that the others keep covering output. */
  switchNext(now: Milliseconds, { stream }: PlaneProgress, peers: readonly PeerFacts[]): void {
    const { plane, transfer } = this.ports;
    const hangs = (node: NodeId): boolean =>
      transfer.isFailing(node) &&
      transfer.sessions.some(({ peer, phase }) => peer === node && phase === 'confirming');
    // Stop streaming to an unreachable or hung backup: checkpoints that it never accepts would stall the
    // guest.
    for (const { node, reachable } of peers)
      if (hasMember(stream.fed, node) && (!reachable || hangs(node))) plane.streamDrop(node);
    const next = this.toSwitch(peers);
    if (next === undefined || transfer.active || now < this.requestAt) return;
    this.requestAt = now + bounds.releaseRetryMs;
    transfer.ask(next, 'mode');
  }

  private isStreamed({ node, passive }: PeerFacts): boolean {
    return passive === true && this.ports.stateOf(node) === 'in-sync';
  }

  private get canaryInSession(): boolean {
    return this.ports.transfer.sessions.some(({ peer }) => peer === this.canary);
  }

  private followCanary(peers: readonly PeerFacts[]): void {
    if (!this.policy.triesCanary) {
      this.canary = peers.findLast((peer) => this.isStreamed(peer))?.node;
      this.canaryRuns = false;
    } else if (!this.canaryInSession) {
      this.canaryRuns ||= peers.some(({ node, passive }) => node === this.canary && passive !== true);
    }
  }

  private canaryState(peers: readonly PeerFacts[], wanted: number): CanaryState {
    const canary = peers.find(({ node }) => node === this.canary);
    const others = peers.filter((peer) => peer !== canary && this.isStreamed(peer));
    if (canary === undefined || others.length < wanted) return 'needed';
    const state = this.ports.stateOf(canary.node);
    if (this.canaryInSession ? this.canaryRuns : state === 'out') return 'diverged';
    return state === 'in-sync' ? state : 'behind';
  }

  private toSwitch(peers: readonly PeerFacts[]): NodeId | undefined {
    const usable = ({ node, reachable, upToDate, reserved, blocked }: PeerFacts): boolean =>
      reachable && upToDate && !reserved && blocked !== true && !this.ports.transfer.isFailing(node);
    return peers.find((peer) => usable(peer) && (peer.passive ?? false) !== this.wantsPassive(peer))?.node;
  }
}

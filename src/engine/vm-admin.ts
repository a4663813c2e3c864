/** The daemon's interface to the VM: its status, and operators' commands. */
import type { BackupMode } from '../backups/mode.js';
import type { MemberChange } from '../consensus/membership.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { DiskGenerations } from '../guest/generations.js';
import type { DesiredState, HaltCause } from '../guest/verdict.js';
import type { DiskNote } from '../ports/disk-notes.js';
import type { View } from '../wire/viewstamp.js';
import type { OutputChecks } from './backups/outputs.js';
import type { ChangeOutcome } from './members/shared-record.js';
import type { MachineChange } from './sessions/machine-change.js';
import type { BootWait } from './types.js';
import type { VmParts, VmPorts } from './vm-parts.js';
import type { DiskMarks } from './vm/disk-marks.js';
import type { HotPlug } from './vm/hot-plug.js';
import type { MediaOrders } from './vm/media-orders.js';
import type { MemberOutcome } from './vm/member-changes.js';
import type { Power, RestartOrder } from './vm/power.js';
import type { ShapeChange } from './vm/shape-change.js';

export interface VmStatus {
  readonly starting: boolean;
  readonly bootWait: BootWait | null;
  /** Why the guest that the previous daemon has left cannot be resumed; null: it can, or there is none. */
  readonly adoptionObstacle: string | null;
  /** The number of boots in quick succession. */
  readonly recentBoots: number;
  readonly desired: DesiredState;
  readonly lastHalt: HaltCause | null;
  /** The final resync of the disks after the guest's shutdown is running. */
  readonly syncing: boolean;
  /** Whether backups are active or passive. Meaningful only while this replica leads. */
  readonly backupMode: BackupMode;
  readonly cpuWaitPercent: number | null;
  /** The record of which member served last, and of the local disks' state; null: the VM has no disks. */
  readonly diskNote: DiskNote | null;
}

export class VmAdmin {
  readonly shape: Pick<ShapeChange, 'pending' | 'order' | 'stage' | 'hotPlug' | 'retire'>;
  readonly machine: Pick<MachineChange, 'state' | 'has' | 'growAlone' | 'retry' | 'failure'>;
  readonly media: Pick<MediaOrders, 'current' | 'change'>;
  readonly hotPlug: Pick<HotPlug, 'failure'>;
  readonly power: Pick<Power, 'cuts' | 'depart' | 'shutDownAlone' | 'hasUnrecordedPress'>;
  readonly marks: Pick<DiskMarks, 'mark' | 'history'>;
  /** null: this member has no disks. */
  readonly generations: Pick<DiskGenerations, 'lineage' | 'sizes' | 'stampOf'> | null;
  readonly outputs: Pick<OutputChecks, 'ledger' | 'healsWanted' | 'waiting'>;
  private readonly parts: VmParts;
  private readonly ports: Pick<VmPorts, 'plane' | 'consensus'>;

  constructor(parts: VmParts, ports: Pick<VmPorts, 'plane' | 'consensus'>) {
    this.parts = parts;
    this.ports = ports;
    this.shape = parts.shape;
    this.machine = parts.machine;
    this.media = parts.media;
    this.hotPlug = parts.hotPlug;
    this.power = parts.power;
    this.marks = parts.marks;
    this.generations = parts.queue.generations;
    this.outputs = parts.outputs;
  }

  get status(): VmStatus {
    const { boots, power, lastSync, backups, readiness, disks, adoption, start } = this.parts;
    return {
      starting: boots.starting || start.resyncs,
      adoptionObstacle: adoption.obstacle,
      bootWait: boots.wait,
      recentBoots: boots.rests.quickBoots,
      desired: power.desired(this.view),
      lastHalt: power.lastHalt,
      syncing: lastSync?.running === true,
      backupMode: backups.kinds.mode,
      cpuWaitPercent: readiness.cpu.lastingPercent,
      diskNote: disks?.note ?? null,
    };
  }

  /** As DiskRecord has it. */
  get disksCopiedAt(): number {
    return this.parts.disks?.copiedAt ?? 0;
  }

  /** The members whose resyncs are queued behind those of other VMs. */
  get queuedMembers(): NodeId[] {
    return this.parts.backups.queued(this.parts.roster.survey(), this.ports.plane.progress());
  }

  get passiveMembers(): NodeId[] {
    const { members } = this.parts.roster.survey();
    return members.filter(({ report }) => report?.conditions.includes('passive')).map(({ node }) => node);
  }

  /** The members whose taps receive frames that the tap of `member` does not. */
  receivingInstead(member: NodeId, now: Milliseconds): readonly NodeId[] {
    return this.parts.lan.receivingInstead(member, now);
  }

  setPower(desired: 'running' | 'down', graceMs: Milliseconds): Promise<ChangeOutcome> {
    return this.parts.power.order(desired, graceMs, this.view);
  }

  shutDownForHost(graceMs: Milliseconds): Promise<ChangeOutcome> {
    return this.parts.power.order('down', graceMs, this.view, 'host-shutdown');
  }

  restart(order: Omit<RestartOrder, 'view'>): void {
    this.parts.power.restart({ ...order, view: this.view });
  }

  changeMembers(change: MemberChange): Promise<MemberOutcome> {
    return this.parts.memberChanges.ask(change, this.view);
  }

  /**
   * For `falcon recover`: continues the VM from the local guest or disks. Returns the reason for a refusal;
   * null: done.
   */
  continueHere(): string | null {
    return this.parts.boots.continueHere(this.view);
  }

  /**
   * Whether the member can be replaced. Its replacement will not know which member served last, so a majority
   * must have stored that without counting this member.
   */
  isReplaceable(member: NodeId): boolean {
    return this.parts.disks?.isOnMajority(member) ?? true;
  }

  disksFoundEqual(at?: number): void {
    this.parts.disks?.foundEqual(at);
  }

  private get view(): View {
    return this.ports.consensus().view;
  }
}

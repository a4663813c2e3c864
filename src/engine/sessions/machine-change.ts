/**
 * Makes this member's machine match the cluster record, while its guest runs: disks grow, CD-ROM images
 * change, and added devices are plugged in. Every member does that by itself, also after a restart or a
 * failover, so a committed change needs no coordinator.
 *
 * No checkpoint crosses a change. It is made between sessions and ends the checkpoint stream, and a resync
 * needs equal machines. The primary goes last, so that its in-sync backups never lack what its guest has seen.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import {
  describeMachine,
  machineDigest,
  type MachineState,
  type MachineStep,
  stepsBetween,
} from '../../guest/machine.js';
import { withImages } from '../../guest/media.js';
import { isInSync } from '../../guest/rank.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { asFalconError, messageOf } from '../../lib/errors.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { Peers } from '../members/peers.js';
import type { SharedRecord } from '../members/shared-record.js';
import type { EngineOptions, EnginePorts } from '../types.js';
import type { GuestKeeper } from '../vm/guest-keeper.js';
import type { GuestQueue } from '../vm/guest-queue.js';
import type { Roster } from '../vm/roster.js';
import type { SessionDriver } from './driver.js';

export interface MachinePorts extends Pick<EnginePorts, 'guest' | 'log' | 'clock'> {
  readonly plane: Pick<DataPlane, 'streamDrop'>;
  readonly queue: Pick<GuestQueue, 'growDisk' | 'stream'>;
  readonly keeper: Pick<GuestKeeper, 'runs' | 'has' | 'end'>;
  readonly roster: Pick<Roster, 'survey'>;
  readonly peers: Pick<Peers, 'report'>;
  readonly record: Pick<SharedRecord, 'current'>;
  readonly transfer: Pick<SessionDriver, 'betweenSessions'>;
  readonly primary: () => NodeId | null;
  /** Keeps the full tick rate. */
  readonly wake: () => void;
}

/** Built-in services have no drives or devices. */
const noDevices = { drives: [], rescue: null, unplugged: [] } as const;

export class MachineChange {
  private readonly options: EngineOptions;
  private readonly ports: MachinePorts;
  /** Sizes in MiB, by disk name, that the admin request `grow-disk` has asked of this member alone. */
  private readonly asked = new Map<string, number>();
  private isChanging = false;
  private failed: { readonly why: string; readonly retryAt: Milliseconds } | null = null;
  private digested: { readonly from: readonly unknown[]; readonly digest: number } | null = null;

  constructor(options: EngineOptions, ports: MachinePorts) {
    this.options = options;
    this.ports = ports;
  }

  /** Why the last attempt failed; null: it succeeded, or there is nothing to do. */
  get failure(): string | null {
    return this.failed?.why ?? null;
  }

  /** Of the running guest, or else of the next one. */
  get state(): MachineState {
    const { guest } = this.ports;
    const disks = (guest?.disks ?? []).map(({ name, bytes }) => ({ name, sizeMiB: bytes / mebibyte }));
    return { ...(guest?.devices?.state ?? noDevices), disks };
  }

  /** For this member's report; 0: it runs no guest. */
  get digest(): number {
    const { guest } = this.ports;
    if (guest === null) return 0;
    const from = [guest.disks, guest.devices?.state];
    if (this.digested?.from.every((one, at) => one === from[at]) !== true)
      this.digested = { from, digest: this.digestOf(this.state) };
    return this.digested.digest;
  }

  /** Two guests can exchange checkpoints only if these are equal. */
  get description(): string {
    const { media, shape } = this.ports.record.current;
    const hasChanged = media !== undefined || shape?.hotPlug !== undefined;
    return describeMachine(this.options.transfer.machine, this.state, hasChanged);
  }

  /** Whether a change is about to be made. One that has failed is not waited for. */
  get isPending(): boolean {
    return this.failed === null && this.steps.length > 0;
  }

  has(name: string, sizeMiB: number): boolean {
    return !this.state.disks.some((disk) => disk.name === name && disk.sizeMiB < sizeMiB);
  }

  growAlone(name: string, sizeMiB: number): void {
    this.asked.set(name, sizeMiB);
  }

  /** Whether the peer's machine is another than the one that this member has, or is about to have. */
  differs(peer: NodeId): boolean {
    const { machine } = this.ports.peers.report(peer);
    if (machine === 0 || this.digest === 0 || machine === this.digest) return false;
    return this.failed !== null || machine !== this.digestOf(this.wanted);
  }

  /** Ends the wait after a failure, because its cause may have been removed. */
  retry(): void {
    this.failed = null;
  }

  /** Must be called before a guest boots. */
  followRescue(): void {
    this.ports.guest?.devices?.setRescue(this.wantedRescue);
  }

  tick(now: Milliseconds): void {
    const { keeper, wake } = this.ports;
    this.followRescue();
    if (this.hasOutdatedRescue) keeper.end({ cause: 'hardware-changed' });
    if (this.isChanging) return this.failed === null ? wake() : undefined;
    const { steps } = this;
    if (steps.length === 0) this.failed = null;
    else if (now >= (this.failed?.retryAt ?? 0) && !this.isTakingOver) {
      this.isChanging = true;
      void this.change(steps).finally(() => (this.isChanging = false));
    }
  }

  private get wantedRescue(): string | null {
    return this.ports.record.current.media?.rescue?.image ?? null;
  }

  private get wanted(): MachineState {
    const { record, keeper } = this.ports;
    const { state, asked } = this;
    const { disks, media } = record.current;
    const sizeOf = (name: string): number =>
      Math.max(disks.find((one) => one.name === name)?.sizeMiB ?? 0, asked.get(name) ?? 0);
    return {
      ...state,
      disks: state.disks.map(({ name, sizeMiB }) => ({ name, sizeMiB: Math.max(sizeMiB, sizeOf(name)) })),
      drives: withImages(state.drives, media?.drives ?? []),
      unplugged: keeper.runs ? [] : state.unplugged,
    };
  }

  private get steps(): MachineStep[] {
    return stepsBetween(this.state, this.wanted);
  }

  /** Until its gate opens, a new primary may still continue the checkpoint stream of the previous one. */
  private get isTakingOver(): boolean {
    const { keeper, roster } = this.ports;
    return keeper.runs && keeper.has('failing-over') && isInSync(roster.survey().own);
  }

  /** A backup that has booted before it learned of a rescue image has a guest that no resync could repair. */
  private get hasOutdatedRescue(): boolean {
    const { keeper, roster, peers } = this.ports;
    const primary = this.ports.primary();
    if (!keeper.runs || this.state.rescue === this.wantedRescue || primary === null) return false;
    const { phase, machine } = peers.report(primary);
    const needed = this.digestOf({ ...this.wanted, rescue: this.wantedRescue });
    return phase === 'running' && machine === needed && roster.survey().own.rank === 'stale';
  }

  private digestOf(state: MachineState): number {
    return machineDigest(this.options.transfer.machine, state);
  }

  private async change(steps: readonly MachineStep[]): Promise<void> {
    const { guest, transfer, clock, log } = this.ports;
    try {
      // Reading an image takes long, and the guest stays protected meanwhile.
      for (const step of steps)
        if (step.type === 'medium' && step.drive.image !== null)
          await guest?.devices?.verifyImage(step.drive.image);
      const until = clock.now() + bounds.machineChangeWaitMs;
      await transfer.betweenSessions(
        (runner) => this.apply(runner, steps),
        () => clock.now() >= until || !this.awaitsBackup(),
      );
      this.failed = null;
    } catch (error) {
      const why = messageOf(error);
      if (why !== this.failed?.why)
        log('error', `${asFalconError(error).code}: the machine cannot change: ${why}`);
      this.failed = { why, retryAt: clock.now() + bounds.transferFailingMs };
    }
  }

  private awaitsBackup(): boolean {
    const { own, others } = this.ports.roster.survey();
    const digest = this.digestOf(this.wanted);
    return (
      this.ports.primary() === own.node &&
      others.some((one) => isInSync(one) && ![0, digest].includes(one.report?.machine ?? 0))
    );
  }

  private async apply(guest: GuestRunner, steps: readonly MachineStep[]): Promise<void> {
    const { plane, queue } = this.ports;
    const { members, self } = this.options.core;
    for (const peer of members) if (peer !== self) plane.streamDrop(peer);
    await queue.stream.flush();
    for (const step of steps) {
      if (step.type === 'plug') await guest.devices?.plug();
      else if (step.type === 'medium') await guest.devices?.changeMedium(step.drive);
      else {
        this.asked.delete(step.disk.name);
        await queue.growDisk(guest, step.disk.name, step.disk.sizeMiB * mebibyte);
      }
    }
  }
}

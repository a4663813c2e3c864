/** Runs leader placement (src/guest/leader-placement.ts): members exchange offers, and the primary acts on them. */
import { HostLoad } from '../adapters/host/host-load.js';
import type { NodeId } from '../consensus/types.js';
import type { ReplicaEngine } from '../engine/replica.js';
import {
  type Candidate,
  LeaderPlacement,
  type Move,
  type PlacementFacts,
  type PlacementOptions,
} from '../guest/leader-placement.js';
import type { MemberStanding } from '../guest/verdict.js';
import { bounds } from '../lib/bounds.js';
import type { Random } from '../lib/random.js';
import { inEngine, type SideJob } from '../lib/side-job.js';
import type { DataPlane } from '../ports/data-plane.js';
import type { GuestRunner } from '../ports/guest.js';
import { decodeOffer, encodeOffer, type HostOffer } from '../wire/placement-mail.js';
import { MemberNames } from './member-names.js';
import type { Recorder } from './observe/recorder.js';

export interface PlacementPorts {
  readonly engine: ReplicaEngine;
  readonly plane: DataPlane;
  readonly recorder: Recorder;
  readonly names: readonly string[];
  readonly guest: GuestRunner | null;
  readonly random: Random;
  now(): number;
}

/** A backup of a non-deterministic service passes through all of these with each checkpoint. */
const healthy: readonly MemberStanding[] = ['in-sync', 'out-of-sync', 'syncing'];

export class Placement {
  private readonly priority: number;
  private readonly ports: PlacementPorts;
  private readonly policy: LeaderPlacement;
  private readonly load: HostLoad | null;
  private readonly offers = new Map<NodeId, HostOffer & { readonly at: number }>();

  constructor(options: PlacementOptions, priority: number, ports: PlacementPorts) {
    this.priority = priority;
    this.ports = ports;
    // The VMs of a busy host leave it one by one, and the rest see its load fall.
    const sustainMs = options.sustainMs * (1 + ports.random.float() / 2);
    this.policy = new LeaderPlacement({ ...options, sustainMs });
    this.load = options.load && new HostLoad();
  }

  start(job: SideJob): void {
    job.every(bounds.placementEveryMs, () => this.round(job));
  }

  onMail(from: NodeId, bytes: Uint8Array): void {
    const offer = decodeOffer(bytes);
    if (offer !== null) this.offers.set(from, { ...offer, at: this.ports.now() });
  }

  private async round(job: SideJob): Promise<void> {
    const { engine, plane } = this.ports;
    const pids = [process.pid, this.ports.guest?.pid ?? null].filter((pid) => pid !== null);
    const own = { priority: this.priority, loadPercent: (await this.load?.measure(pids)) ?? null };
    if (!job.isUp) return;
    for (const peer of engine.peers.connected) plane.sendMail(peer, encodeOffer(own));
    const move = this.policy.look(this.ports.now(), this.facts(own));
    if (move !== null) job.run(() => this.carryOut(move, own));
  }

  private facts(own: HostOffer): PlacementFacts | null {
    const { vm, core } = this.ports.engine;
    const verdict = vm.verdict();
    if (verdict === null) return null;
    const now = this.ports.now();
    const candidates = verdict.members.flatMap(({ node, standing, votes }): Candidate[] => {
      const offer = this.offers.get(node);
      if (offer === undefined || now - offer.at > bounds.placementOfferMs || !votes) return [];
      if (!healthy.includes(standing) || vm.guard.objection(now, node) !== null) return [];
      return [
        { node, priority: offer.priority, loadPercent: offer.loadPercent, ready: standing !== 'syncing' },
      ];
    });
    // A change of primary would abort these, or disturb a backup of the disks.
    const busy =
      vm.sessions.verifies ||
      vm.sessions.sessions.some(({ reason }) => ['fill', 'checked', 'mended'].includes(reason)) ||
      vm.roster.survey().members.some(({ report }) => report?.conditions.includes('reserved'));
    const full = verdict.serving && verdict.tolerated === verdict.designed;
    const running = vm.admin.status.desired === 'running';
    return { view: core.status.view, own, candidates, calm: full && running && !busy };
  }

  private async carryOut({ to, cause }: Move, own: HostOffer): Promise<void> {
    const { engine, recorder, names } = this.ports;
    const name = names[to.node];
    const at = new Date();
    const startedAt = this.ports.now();
    const outcome = await inEngine(() => engine.plannedTransfer(to.node));
    const result = outcome.ok ? 'completed' : `failed (${new MemberNames(names).in(outcome.reason)})`;
    recorder.record({
      source: 'placement',
      event: 'transfer',
      detail: `leadership transfer to ${name} ${result}`,
      reason:
        cause === 'load'
          ? `host load is ${own.loadPercent} % here and ${to.loadPercent} % on ${name}`
          : `priority is ${own.priority} here and ${to.priority} on ${name}`,
      failed: !outcome.ok,
      at,
      durationMs: this.ports.now() - startedAt,
    });
  }
}

/**
 * Carries out what the guard decides (src/guard/policy.ts): observations come in from the host, the guest and probes; each decision
 * is told to whoever keeps the journal.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { GuardPolicy } from '../../guard/policy.js';
import { plights } from '../../guard/types.js';
import type { GuardEffect, GuardEvent, GuardOptions, Observation, Plight } from '../../guard/types.js';
import { bounds } from '../../lib/bounds.js';
import type { DataPlane, PlaneProgress } from '../../ports/data-plane.js';
import { mailTags } from '../../wire/engine-mail.js';
import type { GuestCondition } from '../../wire/engine-mail.js';
import type { Boots } from './boots.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { Peers } from '../members/peers.js';
import { successors } from './roster.js';
import type { Survey } from './roster.js';
import type { EnginePorts } from '../types.js';

export interface EngineGuardOptions extends Omit<GuardOptions, 'self'> {
  /** A service that owes an answer for so long hangs. */
  readonly silentMs: Milliseconds;
  /** One that owes it for so long may hang: nobody is made a copy of it until it answers. */
  readonly muteMs: Milliseconds;
  /** Entries that have to be forced for so long tell of a slow disk. */
  readonly logSlowMs: Milliseconds;
}

/** For replicas that nobody watches. */
export const unguarded: EngineGuardOptions = {
  correctedMax: Infinity,
  correctedWindowMs: 1,
  graceMs: 1,
  provenMs: 1,
  forgetMs: 1,
  restarts: 0,
  restartWindowMs: 1,
  silentMs: Infinity,
  muteMs: Infinity,
  logSlowMs: Infinity,
};

/** A guest that is paused, or far behind, has not been asked yet. */
const noEvidence: readonly GuestCondition[] = ['owes-response', 'lagging'];

export type Verdict = Extract<GuardEffect, { type: 'decided' }>;

export interface GuardPorts {
  readonly plane: DataPlane;
  readonly peers: Peers;
  readonly boots: Boots;
  readonly keeper: GuestKeeper;
  readonly log: EnginePorts['log'];
  leave(to: NodeId): void;
  /** The next tick is wanted soon. */
  stir(): void;
  /** For the journal. */
  decided(verdict: Verdict): void;
}

export class Guard {
  private readonly options: EngineGuardOptions;
  private readonly ports: GuardPorts;
  private readonly policy: GuardPolicy;
  /** The guest knows whether it may give up for a memory error. */
  private expendable: { readonly guest: string; readonly is: boolean } | null = null;
  private plight: Plight = 'none';
  private nextAt: Milliseconds = 0;
  /** Entries up to here were in the log, and not on disk, at that time. */
  private forcing: { readonly op: number; readonly since: Milliseconds } | null = null;
  private silent = false;
  /** Somebody has asked the service, and has no answer. */
  private owes = false;

  constructor(options: EngineGuardOptions, self: NodeId, ports: GuardPorts) {
    this.options = options;
    this.ports = ports;
    this.policy = new GuardPolicy({ ...options, self });
  }

  observe(now: Milliseconds, observation: Observation): void {
    this.step({ type: 'observed', now, observation });
    this.ports.stir();
  }

  /** A probe of the service has failed. `answered`: it was told something wrong. Else what it asks may not come to the guest at all. */
  probeFailed(now: Milliseconds, detail: string, answered: boolean): void {
    const severity = answered ? 'fatal' : 'recoverable';
    const because = { source: 'probe', scope: 'service', severity, detail } as const;
    // Others need as long to notice the same.
    if (answered || this.silent) return this.observe(now, because);
    if (this.owes) return;
    const reason = 'the guest has no open request: the probe does not reach it';
    this.carryOut({ type: 'decided', decision: 'note', because, reason, afterMs: 0 }, now);
  }

  /** QEMU has frozen the guest by itself: the memory under it has failed. */
  gaveUp(detail: string): void {
    const because = { source: 'QEMU', scope: 'host', severity: 'fatal', detail } as const;
    const reason = 'another member has the same guest';
    this.ports.decided({ type: 'decided', decision: 'freeze', because, reason, afterMs: 0 });
  }

  /** What `source` had observed of the service is over. */
  recovered(now: Milliseconds, source: string): void {
    this.step({ type: 'recovered', now, source });
  }

  /** An operator has seen to the host. */
  mended(now: Milliseconds): void {
    this.step({ type: 'mended', now });
  }

  /** It would hand leadership on at once. */
  hadTrouble(member: NodeId, now: Milliseconds): boolean {
    return this.policy.isWorse(member, now);
  }

  onMail(now: Milliseconds, node: NodeId, bytes: Uint8Array): void {
    const plight = plights[bytes[1] ?? 0];
    if (plight !== undefined) this.step({ type: 'peer', now, node, plight });
  }

  /** `leads`: this replica leads, and its guest is the VM. */
  tick(now: Milliseconds, progress: PlaneProgress, survey: Survey, leads: boolean): void {
    this.watchLogDisk(now, progress);
    const { keeper } = this.ports;
    const nodes = (members: Survey['members']): NodeId[] => members.map(({ node }) => node);
    const whole = keeper.runs;
    const facts = {
      leads,
      serves: progress.gate === 'open' && whole,
      whole,
      inSync: survey.own.rank !== 'stale',
      fit: nodes(successors(survey)),
      owing: nodes(
        survey.others.filter(({ report }) => report?.conditions.some((one) => noEvidence.includes(one))),
      ),
      passive: nodes(survey.others.filter(({ report }) => report?.conditions.includes('passive'))),
      live: nodes(survey.others.filter(({ report }) => report?.phase === 'running')),
      holders: nodes(survey.others.filter(({ mayHoldSince }) => mayHoldSince > 0)),
    };
    this.step({ type: 'tick', now, facts });
    keeper.set('host-degraded', this.policy.isDegraded);
    // A copy of a guest that is silent is so from its first moment on.
    this.watchReplies(now, progress, whole);
    // Each copy may run in a QEMU of its own.
    const { bootOp, syncOp } = keeper.summary;
    if (whole) this.tellExpendable(`${bootOp}/${syncOp}`, facts.fit.length > 0);
    if (this.plight !== 'none' && now >= this.nextAt) this.tell(now);
  }

  /** A memory error of the host can be the guest's own affair, if nobody else has it. */
  private tellExpendable(guest: string, is: boolean): void {
    if (this.expendable?.guest === guest && this.expendable.is === is) return;
    this.expendable = { guest, is };
    this.ports.keeper.mayGiveUp(is);
  }

  /** The log's writer takes one batch after the other: what it had then is behind it soon. */
  private watchLogDisk(now: Milliseconds, { durableOp, lastOp }: PlaneProgress): void {
    if (this.forcing !== null && durableOp >= this.forcing.op) this.forcing = null;
    if (this.forcing === null) {
      if (lastOp > durableOp) this.forcing = { op: lastOp, since: now };
      return;
    }
    const ms = now - this.forcing.since;
    if (ms < this.options.logSlowMs) return;
    // Each such time is told of once.
    this.forcing = { op: lastOp, since: now };
    const detail = `an fsync of the log has taken more than ${Math.round(ms)} ms`;
    this.observe(now, { source: 'log disk', scope: 'host', severity: 'recoverable', detail });
  }

  private watchReplies(now: Milliseconds, progress: PlaneProgress, whole: boolean): void {
    const { askedSince, refusesSince, heldSince } = progress;
    const since = Math.min(askedSince ?? Infinity, refusesSince ?? Infinity);
    this.owes = since !== Infinity;
    // A passive guest is paused. What it owes is its primary's debt, as of the last checkpoint.
    const silent = whole && !this.ports.keeper.has('passive') && now - since >= this.options.silentMs;
    // What it has said may wait for a copy, which then cannot wait for it. After that, what the guard decides counts. A service may owe no answer.
    const patienceMs = Math.min(this.options.silentMs, bounds.guestMuteMaxMs);
    const mute = now - since >= this.options.muteMs && now - since < patienceMs;
    this.ports.keeper.set('quiet', (mute || this.policy.mustNotSpread(now)) && heldSince === null);
    this.ports.keeper.set(
      'owes-response',
      now - since >= Math.min(this.options.graceMs, this.options.silentMs),
    );
    if (silent === this.silent) return;
    this.silent = silent;
    if (!silent) return this.recovered(now, 'replies');
    const what = since === refusesSince ? 'has accepted no connection' : 'has sent no response';
    const detail = `the service here ${what} for ${Math.round(now - since)} ms`;
    this.observe(now, { source: 'replies', scope: 'service', severity: 'recoverable', detail });
  }

  private step(event: GuardEvent): void {
    const effects: GuardEffect[] = [];
    this.policy.step(event, effects);
    for (const effect of effects) {
      if (effect.type === 'decided') this.carryOut(effect, event.now);
      else if (effect.type === 'doubt') this.ports.keeper.set('host-degraded', effect.doubtful);
      else {
        this.plight = effect.plight;
        this.tell(event.now);
      }
    }
    this.ports.keeper.set('suspected', this.policy.isUndecided);
  }

  private tell(now: Milliseconds): void {
    this.nextAt = now + bounds.guardTellMs;
    const message = Uint8Array.of(mailTags.guard, plights.indexOf(this.plight));
    for (const peer of this.ports.peers.connected) this.ports.plane.sendMail(peer, message);
  }

  private carryOut(verdict: Verdict, now: Milliseconds): void {
    const { decision, because, reason } = verdict;
    const text = `${because.source}: ${because.detail}`;
    const { keeper, boots, log } = this.ports;
    this.ports.decided(verdict);
    log(
      decision === 'note' || decision === 'mend' ? 'info' : 'warn',
      `${text}: ${decision}, since ${reason}`,
    );
    switch (decision) {
      case 'note':
      case 'mend':
        return;
      case 'leave':
        return this.ports.leave(verdict.to!);
      case 'freeze':
        return void keeper.quarantine(text, because.scope === 'guest' ? 'guest' : 'host');
      case 'heal':
        return keeper.set('unresponsive', true);
      case 'boot':
        // First: whoever leads next must know of it. What the memory of this guest tells is kept until the next one starts.
        boots.anew(reason, now);
        return void keeper.quarantine(text, 'guest');
    }
  }
}

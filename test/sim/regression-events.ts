/** The situations that the regression tests are about. The observers read state and change none. */
import { Core } from '../../src/consensus/core.js';
import { sameSafety } from '../../src/consensus/safety.js';
import { Backups } from '../../src/engine/backups/backups.js';
import { SafetyChange } from '../../src/engine/members/safety-change.js';
import { entryKinds } from '../../src/ports/data-plane.js';
import { ResyncTarget } from '../../src/transfer/resync-target.js';
import { TransferSource } from '../../src/transfer/source.js';
import { Checkers } from './checkers.js';
import { Drill } from './drill.js';
import { sessionsOf, syncOpOf } from './engine.js';
import { type Observer, spy } from './events.js';
import { isNamed } from './gray-faults.js';
import { Histories } from './histories.js';
import { OutputRule } from './output-rule.js';
import { type SimNode, World } from './world.js';

/** Calls `look` before each step of a drill. */
function eachStep(look: (drill: Drill) => void): (() => void)[] {
  let drill: Drill | null = null;
  return [
    spy(Drill.prototype, 'pass', (self) => void (drill = self)),
    spy(World.prototype, 'step', () => void (drill && look(drill))),
  ];
}

// ---- elections

/** A member becomes primary while the handover that it began in an earlier view has no outcome yet. */
export const electedDuringOwnHandover: Observer = (occurred) => [
  spy(Core.prototype, 'step', (core) => {
    const state = core['s'];
    if (state.transfer === null || state.role === 'primary') return;
    return () => void (state.role === 'primary' && occurred());
  }),
];

/** A witness asks for votes before its last-resort delay has passed, having just refused a member with an older log. */
export const witnessStandsAfterRefusal: Observer = (occurred) => [
  spy(Core.prototype, 'step', (core, { type, now }) => {
    const state = core['s'];
    const { self, electionTimeoutMaxMs } = state.options;
    const { deadline } = state.election;
    if (type !== 'tick' || !state.isWitness(self) || state.asking !== null || deadline === null) return;
    const hasRefused = [...state.peers].some(
      ([node, { link, olderLogAt }]) =>
        link === 'up' && node !== (state.primary ?? state.suspect) && now - olderLogAt < electionTimeoutMaxMs,
    );
    if (!hasRefused || now >= deadline + 2 * electionTimeoutMaxMs) return;
    return () => void (state.asking !== null && occurred());
  }),
];

/** A primary sees a member of its view that expects other settings under the count of the pending change. */
export const changesShareCount: Observer = (occurred) => [
  spy(SafetyChange.prototype, 'tick', (change, now, leads) => {
    const { count, next } = change.state;
    if (next === null || now < change['value']['nextAt']) return;
    const reports = change['others'].map((member) => change['value'].reports.get(member));
    if (!reports.every((report) => report?.view === leads && report.value.count === count)) return;
    if (reports.some((report) => !sameSafety(report!.value.next ?? next, next))) occurred();
  }),
];

// ---- backups

/** A primary that receives from no majority still leads, and an in-sync backup has become unreachable to it. */
export const leadsWithoutReceiving: Observer = (occurred) => [
  spy(Backups.prototype, 'tick', (backups, { leads, survey, progress }) => {
    if (!leads || progress.gate !== 'open' || backups['ports'].roster.receivesFromMajority()) return;
    if (survey.others.some(({ set, witness, report }) => !witness && set === 'in' && report === null))
      occurred();
  }),
];

/** A primary without backups and without an in-sync set holds acknowledgements, and no other output. */
export const holdsOnlyAcknowledgements: Observer = (occurred) =>
  eachStep(({ world, judge: { server }, backups }) => {
    if (server === null || backups.length > 0 || server.engine!.vm.roster.inSync.current !== null) return;
    const held = world.sim.counters(server.id)['held'] as { bytes: number };
    if (world.progress(server).heldSince !== null && held.bytes === 0) occurred();
  });

/** The verdict is "not serving" while no output is held: the guest owes a response and waits for a checkpoint. */
export const checkpointBlocksService: Observer = (occurred) => [
  spy(Backups.prototype, 'verdict', (backups, { now, progress, survey }) => {
    const waitedMs = now - (progress.stream.requestedAt ?? now);
    const { phase, conditions } = survey.own.report!;
    if (progress.heldSince !== null || waitedMs < backups['options'].readiness.outputWaitMs) return;
    if (progress.gate !== 'open' || phase !== 'running' || !conditions.includes('owes-response')) return;
    return ({ serving }) => void (serving || occurred());
  }),
];

/** The target of an initial sync gives it up before its deadline, because no member can continue it. */
export const initialSyncLosesAllSources: Observer = (occurred) => [
  spy(ResyncTarget.prototype, 'tick', (target, { primary, sourceless }) => {
    if (sourceless !== true || !target.initial || target.hasAll || target['timeout'] !== null) return;
    if (target.phase !== 'interrupted' && (target.phase !== 'filling' || primary === target.peer)) return;
    return () => void (!target['host'].sessions.includes(target) && occurred());
  }),
];

/** Output may wait for a backup that was slow, because the only faster one has a fault. */
export const slowBackupIsNeeded: Observer = (occurred) => [
  spy(TransferSource.prototype, 'isOutpaced', (source, peer, now) => {
    const { queue } = source;
    const faster = source['facts'].peers.filter(({ node }) => !queue.wasSlow(node));
    const onlyFaulty = faster.every(
      ({ node, hasFault, reachable, running, reserved, blocked }) =>
        hasFault === true &&
        reachable &&
        running &&
        !reserved &&
        blocked !== true &&
        !source.isFailing(node, now),
    );
    if (!queue.wasSlow(peer) || faster.length === 0 || !onlyFaulty) return;
    return (isOutpaced) => void (isOutpaced || occurred());
  }),
];

const capturesKept = 16;

/** A target loads a checkpoint after many later ones were taken. */
export const checkpointLoadsLate: Observer = (occurred) => {
  const captured = new Set<number>();
  const loaded = new Map<SimNode, number>();
  return eachStep(({ world }) => {
    for (const { op } of world.nodes.flatMap((node) => sessionsOf(node)?.sessions ?? [])) captured.add(op);
    for (const node of world.nodes) {
      const op = syncOpOf(node);
      if (op === loaded.get(node)) continue;
      loaded.set(node, op);
      if (captured.has(op) && [...captured].filter((later) => later > op).length >= capturesKept) occurred();
    }
  });
};

// ---- gray faults

/** The verdict names a backup whose LAN link is dead, and whose guest resyncs have paused for over 3/4 of that time. */
export const linkIsNamedDuringResyncs: Observer = (occurred) => {
  const steps = { all: 0, paused: 0 };
  let isOver = false;
  return eachStep((drill) => {
    const node = drill.backups.find(({ faults }) => faults.lanDropsOutput);
    if (node === undefined || isOver) return;
    steps.all++;
    if (node.guest?.running === false && sessionsOf(node)?.receiving != null) steps.paused++;
    isOver = isNamed(drill, node, false);
    if (isOver && steps.paused > 0.75 * steps.all) occurred();
  });
};

/** An event loop begins to hang while another host's QEMU is delayed. */
export const hangBeginsDuringDelay: Observer = (occurred) => [
  spy(World.prototype, 'setFaults', ({ nodes }, node, { eventLoopHangs }) => {
    if (eventLoopHangs === true && nodes.some((other) => other !== node && other.guest?.isDelayed === true))
      occurred();
  }),
];

/** A host's LAN link dies while an earlier disk error still keeps it from being probed. */
export const linkDiesDuringDiskError: Observer = (occurred) => [
  spy(World.prototype, 'setFaults', (_world, { engine }, { lanDropsOutput }) => {
    if (lanDropsOutput === true && engine?.vm.guest.has('disk-stalled') === true) occurred();
  }),
];

/**
 * A deposed primary with a hung volume is first reported as unreachable, without a reason. By the time that the
 * next host dies, the verdict has given the reason.
 */
export const hungVolumeIsNamedLate: Observer = (occurred) => {
  let unexplained: SimNode | null = null;
  let isExplained = false;
  return [
    ...eachStep((drill) => {
      const node = drill.backups.find(({ faults }) => faults.imageVolume === 'hung');
      if (node === undefined) return;
      if (isNamed(drill, node, false)) isExplained = node === unexplained;
      else if (isNamed(drill, node)) unexplained = node;
    }),
    spy(Drill.prototype, 'killSilently', () => void (isExplained && occurred())),
  ];
};

// ---- the simulator's own checks

/** A log reports the damage of its previous start again, although it lost nothing in between. */
export const damageIsReportedAgain: Observer = (occurred) => [
  spy(World.prototype, 'start', (_world, node) => {
    const { unforced, knownDamage } = node;
    // The text begins with the description of the damage, which is empty for an intact log.
    if (unforced || knownDamage === undefined || knownDamage.startsWith(',')) return;
    return () => void (node.knownDamage === knownDamage && occurred());
  }),
];

interface HistoriesInside {
  readonly answered: Histories['answered'];
  readonly isUncommittedElsewhere: Histories['isUncommittedElsewhere'];
}

/** A guest has taken committed frames that differ from those of a deposed primary's uncommitted answer. */
export const answerDiffersFromCommit: Observer = (occurred) => [
  spy(
    Histories.prototype as unknown as HistoriesInside,
    'isUncommittedElsewhere',
    ({ answered }, _node, { bootOp, frames, digest }) => {
      if (frames > 0 && (answered.get(`${bootOp}:${frames}`) ?? digest) !== digest) occurred();
    },
  ),
];

/** After an operator's decision, the guest that serves has taken fewer frames than clients had been answered. */
export const answersAreGivenUp: Observer = (occurred) => {
  let answered = new Map<number, number>();
  return [
    spy(Checkers.prototype, 'giveUp', (checkers) => {
      answered = new Map([...checkers['lastAnswer'], ...answered]);
    }),
    spy(Checkers.prototype, 'nothingForgotten', (checkers, { id, bootOp }) => {
      const world = checkers['world'];
      if (world.options.release !== 'immediate' && world.sim.service(id).frames < (answered.get(bootOp) ?? 0))
        occurred();
    }),
  ];
};

/** The checker has yet to read an in-sync entry that the first member has released and another one keeps. */
export const inSyncEntryIsReleasedUnread: Observer = (occurred) => [
  spy(OutputRule.prototype, 'read', (rule) => {
    const [world, readOp] = [rule['world'], rule['readOp']];
    const [first, ...others] = world.nodes.filter(({ alive }) => alive);
    if (first === undefined) return;
    const releasedOp = world.progress(first).base.op;
    if (releasedOp <= readOp) return;
    for (const node of others) {
      const { base, commitOp } = world.progress(node);
      const [from, until] = [Math.max(readOp, base.op) + 1, Math.min(releasedOp, commitOp) + 1];
      if (
        from < until &&
        world.sim.entries(node.id, from, until).some(({ kind }) => kind === entryKinds.inSync)
      )
        occurred();
    }
  }),
];

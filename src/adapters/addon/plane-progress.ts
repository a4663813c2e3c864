/** The data plane's progress, which the addon hands over as plain numbers on every tick. */
import type { PlaneProgress } from '../../ports/data-plane.js';

const nsPerMs = 1e6;

/** The addon's kProgressFields, in its order; a test compares the two. */
export const progressFields = [
  'role',
  'promisedView',
  'lastOp',
  'durableOp',
  'commitOp',
  'deliveredOp',
  'leaseEndNs',
  'gate',
  'heardView',
  'heardFrom',
  'heardAtNs',
  'guest',
  'baseOp',
  'baseView',
  'baseChecksum',
  'committedView',
  'committedChecksum',
  'framesHeard',
  'guestFrames',
  'behind',
  'heldSinceNs',
  'heldRule',
  'heldDiffering',
  'backlogFed',
  'backlogCurrent',
  'askedSinceNs',
  'refusesSinceNs',
  'forced',
  'voters',
  'leftFrames',
  'leftWaitNs',
  'takesCheckpoints',
  'streamSupported',
  'streamFed',
  'streamCurrent',
  'streamContinued',
  'viewStartOp',
  'mustReplay',
  'disksHang',
  'unflushedNs',
  'checkpointRequestedAtNs',
  'disksWrittenUntilNs',
  'epochs',
  'epochPages',
  'epochBytes',
  'epochPauseNs',
  'olderBranch',
  'olderFirst',
  'olderLast',
  'newerBranch',
  'newerFirst',
  'newerLast',
  'heardStretch',
  'lanAnsweredAtNs',
  'inputWaits',
  'logFault',
  'logWrittenSegments',
  'logDueOp',
] as const;
export const progressMembers = 8;
const roles = ['idle', 'leading', 'following'] as const;
const gates = ['closed', 'armed', 'open'] as const;
const logFaults = [null, 'full', 'failed'] as const;
const guests = ['none', 'booting', 'running', 'passive'] as const;

type ProgressField = (typeof progressFields)[number];
const at = Object.fromEntries(progressFields.map((name, index) => [name, index])) as Record<
  ProgressField,
  number
>;

export function timeOf(ns: number): number | null {
  return ns > 0 ? ns / nsPerMs : null;
}

/** Decodes the array that the addon's `progress` has written. */
export function readProgress(numbers: Float64Array): PlaneProgress {
  const of = (index: number): number => numbers[index] ?? 0;
  const acked: (number | null)[] = [];
  const wordsAt: (number | null)[] = [];
  const beaconAt: number[] = [];
  const lagMs: number[] = [];
  for (let index = progressFields.length; acked.length < progressMembers; index++) {
    acked.push(of(index) < 0 ? null : of(index));
    wordsAt.push(timeOf(of(index + progressMembers)));
    beaconAt.push(of(index + 2 * progressMembers) / nsPerMs);
    lagMs.push(of(index + 3 * progressMembers) / nsPerMs);
  }
  const heardAt = of(at.heardAtNs) / nsPerMs;
  return {
    role: roles[of(at.role)] ?? 'idle',
    promisedView: of(at.promisedView),
    lastOp: of(at.lastOp),
    durableOp: of(at.durableOp),
    commitOp: of(at.commitOp),
    deliveredOp: of(at.deliveredOp),
    base: { op: of(at.baseOp), view: of(at.baseView), checksum: of(at.baseChecksum) },
    committed: { op: of(at.commitOp), view: of(at.committedView), checksum: of(at.committedChecksum) },
    acked,
    wordsAt,
    leaseEndsAt: timeOf(of(at.leaseEndNs)),
    gate: gates[of(at.gate)] ?? 'closed',
    heard:
      heardAt >= 0
        ? { view: of(at.heardView), from: of(at.heardFrom), at: heardAt, stretch: of(at.heardStretch) }
        : null,
    guest: guests[of(at.guest)] ?? 'none',
    framesHeard: of(at.framesHeard),
    guestFrames: of(at.guestFrames),
    behind: of(at.behind) !== 0,
    heldSince: timeOf(of(at.heldSinceNs)),
    heldRule: of(at.heldRule),
    lagMs,
    heldDiffering: of(at.heldDiffering),
    backlog: { fed: of(at.backlogFed), current: of(at.backlogCurrent) },
    askedSince: timeOf(of(at.askedSinceNs)),
    refusesSince: timeOf(of(at.refusesSinceNs)),
    forced: of(at.forced) !== 0,
    voters: of(at.voters),
    left: { frames: of(at.leftFrames), heldMs: of(at.leftWaitNs) / nsPerMs },
    log: {
      fault: logFaults[of(at.logFault)] ?? null,
      writtenSegments: of(at.logWrittenSegments),
      dueOp: of(at.logDueOp),
    },
    stream: readStream(of),
    lan: { beaconAt, answeredAt: of(at.lanAnsweredAtNs) / nsPerMs, inputWaits: of(at.inputWaits) !== 0 },
  };
}

function readStream(of: (index: number) => number): PlaneProgress['stream'] {
  const branches = [
    [of(at.olderBranch), of(at.olderFirst), of(at.olderLast)],
    [of(at.newerBranch), of(at.newerFirst), of(at.newerLast)],
  ] as const;
  return {
    takesCheckpoints: of(at.takesCheckpoints) !== 0,
    supported: of(at.streamSupported) !== 0,
    fed: of(at.streamFed),
    current: of(at.streamCurrent),
    continued: of(at.streamContinued),
    viewStartOp: of(at.viewStartOp),
    mustReplay: of(at.mustReplay) !== 0,
    disksHang: of(at.disksHang) !== 0,
    unflushedMs: of(at.unflushedNs) / nsPerMs,
    requestedAt: timeOf(of(at.checkpointRequestedAtNs)),
    writtenUntil: of(at.disksWrittenUntilNs) / nsPerMs,
    lineage: branches.filter((branch) => branch[0] !== 0),
    totals: {
      epochs: of(at.epochs),
      pages: of(at.epochPages),
      bytes: of(at.epochBytes),
      pauseMs: of(at.epochPauseNs) / nsPerMs,
    },
  };
}

export function progressBuffer(): Float64Array {
  return new Float64Array(progressFields.length + 4 * progressMembers);
}

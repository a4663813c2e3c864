/** Implements the data plane port with the addon. It only converts units and names. */
import type { NodeId } from '../../consensus/types.js';
import type { OutputApplication } from '../../wire/output-check.js';
import { type LogBase, noBase } from '../../wire/view-table.js';
import { assert } from '../../lib/assert.js';
import { decodeVerifyReport } from '../../wire/verify-report.js';
import type {
  DataPlane,
  EntryKind,
  GuestMode,
  PlaneEvent,
  PlaneProgress,
  Relied,
  RoundPages,
  TransferOpen,
} from '../../ports/data-plane.js';
import type { NativeCounters, NativeEvent } from './native.js';
import { progressBuffer, progressMembers, readProgress, timeOf } from './plane-progress.js';
import type { DiskPlace } from '../../lib/disks.js';
import type { ExtentRun } from '../../wire/disk-history.js';

const nsPerMs = 1e6;
const guestModes = { none: 0, booting: 1, running: 2 } as const;
const roundPages: Record<RoundPages, number> = { resident: 0, 'since-base': 1, pending: 2 };

type OfView = Record<
  'promise' | 'lead' | 'resign' | 'holdInput' | 'releaseInput' | 'surrender' | 'reclaim' | 'openGate',
  Numbers<'view'>
>;
type OfSession = Record<
  `transfer${'Rest' | 'Sync' | 'Look' | 'Release' | 'Rings' | 'Apply' | 'Close'}`,
  Session
>;
type Numbers<Name extends string> = Readonly<Record<Name, number>>;
type Session = Numbers<'session'>;

/** As native/addon/commands.cc reads them. */
export interface PlaneCommands extends OfView, OfSession {
  follow: Numbers<'view' | 'peer' | 'agreeOp' | 'baseOp' | 'baseView' | 'baseChecksum'>;
  feed: Numbers<'peer' | 'view' | 'agreeOp'>;
  setTimes: Numbers<'heartbeatNs' | 'leaseNs'>;
  setStretch: Numbers<'stretch'>;
  streamAllow: { extraNs: number };
  setIdle: Numbers<'sleepNs'>;
  keepLogFrom: Numbers<'op'>;
  probeLan: { members: number; asks: boolean };
  setForce: { force: boolean };
  setMembers: Numbers<'members' | 'voters'>;
  /** `covered` is -1 for null. */
  releaseOutput: {
    view: number;
    rule: number;
    alone: boolean;
    relied: (Numbers<'peer' | 'since' | 'covered'> & { repairable: boolean })[];
  };
  admitInput: { admit: boolean };
  isolate: { isolated: boolean };
  requireLoggedInput: { required: boolean };
  setGuest: Numbers<'mode' | 'bootOp'>;
  adoptGuest: Numbers<'bootOp' | 'op'>;
  disconnect: Numbers<'peer'>;
  sendMail: { peer: number; message: Uint8Array };
  sendUrgent: { peer: number; message: Uint8Array };
  takeBeat: { peer: number; message: Uint8Array };
  propose: { kind: EntryKind; payload: Uint8Array };
  transferOpen: Required<Omit<TransferOpen, 'variables' | 'diskChanges' | 'intents' | 'disks'>> & {
    variablesPath: string;
    variablesBytes: number;
    limitsDisks: boolean;
    diskChanges: Uint8Array;
    disks: readonly (DiskPlace & { intents: string; intentTermNs: number })[];
  };
  transferAttach: Session & { inbox: Uint8Array; ram: Uint8Array };
  transferLimitDisks: Session & { changes: Uint8Array };
  transferCollecting: object;
  transferCollected: Session & { file: string };
  transferRound: Session & Numbers<'round' | 'pages'> & { final: boolean };
  transferCapture: Session & { round: number; passive: boolean; paused: boolean };
  transferSend: Session & { file: string };
  transferTake: Session & { file: string };
  transferInstall: Session & { passive: boolean };
  transferForget: Numbers<'peer'>;
  transferRebase: Numbers<'peer' | 'epoch'>;
  streamDrop: Numbers<'peer'>;
  streamCover: { input: number };
  streamSettle: { withDevices: boolean };
  streamActivate: object;
  streamHold: { patient: boolean };
  streamRelease: object;
  repairAccept: object;
  repairRefuse: object;
}

/** The handle of a data plane: a real replica, or a simulated one. */
export interface NativeTarget {
  /** False: it is closed. */
  command<Name extends keyof PlaneCommands>(name: Name, fields: PlaneCommands[Name]): boolean;
  connect(peer: number, connection: Uint8Array, descriptor: Uint8Array): void;
  tick(): void;
  progress(into: Float64Array): void;
  counters(): NativeCounters;
  outputs(): OutputApplication[];
  expectVm(links?: readonly number[]): void;
}

export class NativePlane implements DataPlane {
  private readonly target: NativeTarget;
  private readonly numbers = progressBuffer();

  constructor(target: NativeTarget) {
    this.target = target;
  }

  private command<Name extends keyof PlaneCommands>(name: Name, fields: PlaneCommands[Name]): void {
    assert(this.target.command(name, fields), `the data plane is open for ${name}`);
  }

  connect(peer: NodeId, connection: Uint8Array, descriptor: Uint8Array): void {
    this.target.connect(peer, connection, descriptor);
  }
  disconnect(peer: NodeId): void {
    this.command('disconnect', { peer });
  }
  promise(view: number): void {
    this.command('promise', { view });
  }
  lead(view: number): void {
    this.command('lead', { view });
  }
  follow(view: number, primary: NodeId, agreeOp: number, base: LogBase | null): void {
    const { op: baseOp, view: baseView, checksum: baseChecksum } = base ?? noBase;
    this.command('follow', { view, peer: primary, agreeOp, baseOp, baseView, baseChecksum });
  }
  feed(peer: NodeId, view: number, agreeOp: number): void {
    this.command('feed', { peer, view, agreeOp });
  }
  resign(view: number): void {
    this.command('resign', { view });
  }
  holdInput(view: number): void {
    this.command('holdInput', { view });
  }
  releaseInput(view: number): void {
    this.command('releaseInput', { view });
  }
  surrender(view: number): void {
    this.command('surrender', { view });
  }
  reclaim(view: number): void {
    this.command('reclaim', { view });
  }
  openGate(view: number): void {
    this.command('openGate', { view });
  }
  setTimes(heartbeatMs: number, leaseMs: number): void {
    this.command('setTimes', { heartbeatNs: heartbeatMs * nsPerMs, leaseNs: leaseMs * nsPerMs });
  }
  setStretch(stretch: number): void {
    this.command('setStretch', { stretch });
  }
  streamAllow(extraMs: number): void {
    this.command('streamAllow', { extraNs: extraMs * nsPerMs });
  }
  setIdle(sleepMs: number): void {
    this.command('setIdle', { sleepNs: sleepMs * nsPerMs });
  }
  keepLogFrom(op: number): void {
    this.command('keepLogFrom', { op });
  }
  probeLan(members: number, asks: boolean): void {
    this.command('probeLan', { members, asks });
  }
  setMembers(members: number, voters: number): void {
    this.command('setMembers', { members, voters });
  }

  setForce(force: boolean): void {
    this.command('setForce', { force });
  }
  isolate(isolated: boolean): void {
    this.command('isolate', { isolated });
  }

  admitInput(admit: boolean): void {
    this.command('admitInput', { admit });
  }

  requireLoggedInput(required: boolean): void {
    this.command('requireLoggedInput', { required });
  }
  setGuest(mode: GuestMode, bootOp: number): void {
    this.command('setGuest', { mode: guestModes[mode], bootOp });
  }
  adoptGuest(bootOp: number, op: number): void {
    this.command('adoptGuest', { bootOp, op });
  }
  expectGuest(links?: readonly number[]): void {
    this.target.expectVm(links);
  }
  sendMail(peer: NodeId, message: Uint8Array): void {
    this.command('sendMail', { peer, message });
  }
  sendUrgent(peer: NodeId, message: Uint8Array): void {
    this.command('sendUrgent', { peer, message });
  }
  takeBeat(peer: NodeId, message: Uint8Array): void {
    this.command('takeBeat', { peer, message });
  }
  propose(kind: EntryKind, payload: Uint8Array): void {
    this.command('propose', { kind, payload });
  }

  transferOpen(o: TransferOpen): void {
    const { lane = 0, mustStage = false, pageRuns = false, urgent = false, journal = '' } = o;
    const variables = { variablesPath: o.variables?.path ?? '', variablesBytes: o.variables?.bytes ?? 0 };
    const changes = {
      limitsDisks: o.diskChanges !== undefined,
      diskChanges: bytesOfRuns(o.diskChanges ?? []),
    };
    const intentTermNs = (o.intents?.termMs ?? 0) * nsPerMs;
    const disks = o.disks.map((disk, at) => ({ ...disk, intents: o.intents?.paths[at] ?? '', intentTermNs }));
    const defaults = { lane, mustStage, pageRuns, urgent, journal };
    this.command('transferOpen', { ...o, ...defaults, ...variables, ...changes, disks });
  }
  releaseOutput(view: number, rule: number, alone: boolean, members: readonly Relied[]): void {
    const relied = members.map((one) => ({
      ...one,
      covered: one.covered ?? -1,
      repairable: one.repairable === true,
    }));
    this.command('releaseOutput', { view, rule, alone, relied });
  }
  transferRest(session: number): void {
    this.command('transferRest', { session });
  }
  transferAttach(session: number, inbox: Uint8Array, ram: Uint8Array): void {
    this.command('transferAttach', { session, inbox, ram });
  }
  transferLimitDisks(session: number, changes: readonly ExtentRun[]): void {
    this.command('transferLimitDisks', { session, changes: bytesOfRuns(changes) });
  }
  transferCollecting(): void {
    this.command('transferCollecting', {});
  }
  transferCollected(session: number, file: string): void {
    this.command('transferCollected', { session, file });
  }
  transferRound(session: number, round: number, pages: RoundPages, final: boolean): void {
    this.command('transferRound', { session, round, pages: roundPages[pages], final });
  }
  transferSync(session: number): void {
    this.command('transferSync', { session });
  }
  transferCapture(session: number, round: number, passive: boolean, paused: boolean): void {
    this.command('transferCapture', { session, round, passive, paused });
  }
  transferSend(session: number, file: string): void {
    this.command('transferSend', { session, file });
  }
  transferLook(session: number): void {
    this.command('transferLook', { session });
  }
  transferTake(session: number, file: string): void {
    this.command('transferTake', { session, file });
  }
  transferRelease(session: number): void {
    this.command('transferRelease', { session });
  }
  transferRings(session: number): void {
    this.command('transferRings', { session });
  }
  transferApply(session: number): void {
    this.command('transferApply', { session });
  }
  transferInstall(session: number, passive: boolean): void {
    this.command('transferInstall', { session, passive });
  }
  transferClose(session: number): void {
    this.command('transferClose', { session });
  }
  transferForget(peer: NodeId | null): void {
    this.command('transferForget', { peer: peer ?? progressMembers });
  }
  transferRebase(peer: NodeId, epoch: number): void {
    this.command('transferRebase', { peer, epoch });
  }

  streamDrop(peer: NodeId): void {
    this.command('streamDrop', { peer });
  }
  streamCover(input: number): void {
    this.command('streamCover', { input });
  }
  streamSettle(withDevices: boolean): void {
    this.command('streamSettle', { withDevices });
  }
  streamActivate(): void {
    this.command('streamActivate', {});
  }
  streamHold(patient: boolean): void {
    this.command('streamHold', { patient });
  }
  streamRelease(): void {
    this.command('streamRelease', {});
  }
  repairAccept(): void {
    this.command('repairAccept', {});
  }
  repairRefuse(): void {
    this.command('repairRefuse', {});
  }

  tick(): void {
    this.target.tick();
  }
  progress(): PlaneProgress {
    this.target.progress(this.numbers);
    return readProgress(this.numbers);
  }
  counters(): Record<string, number> {
    return flatten(this.target.counters());
  }
  outputs(): readonly OutputApplication[] {
    return this.target.outputs();
  }
}

function flatten(counters: NativeCounters): Record<string, number> {
  const flat: Record<string, number> = {};
  for (const [key, value] of Object.entries(counters)) {
    if (typeof value === 'number') flat[key] = value;
    else for (const [inner, number] of Object.entries(value)) flat[`${key}.${inner}`] = number;
  }
  return flat;
}

/** "CODE why" */
function codeAndWhy(text: string): { code: string; why: string } {
  const space = text.indexOf(' ');
  return space < 0 ? { code: text, why: '' } : { code: text.slice(0, space), why: text.slice(space + 1) };
}

/** Converts an addon event to the port's type. An unknown event means a broken build. */
export function convertEvent(event: NativeEvent): PlaneEvent {
  const text = (): string => Buffer.from(event.bytes ?? new Uint8Array()).toString('utf8');
  const { view, op, peer } = event;
  switch (event.type) {
    case 'promised':
      return {
        type: 'promised',
        view,
        tail: {
          last: { view: event.lastView ?? 0, op },
          commitOp: event.commitOp ?? 0,
          table: event.table ?? [],
        },
        heartbeatAckedAt: event.atNs >= 0 ? event.atNs / nsPerMs : null,
        stretch: event.stretch ?? 1,
      };
    case 'following':
      return { type: 'following', view };
    case 'leading':
      return { type: 'leading', view, startOp: op };
    case 'mail':
      return { type: 'mail', from: peer, generation: op, bytes: event.bytes ?? new Uint8Array() };
    case 'urgent':
      return { type: 'urgent', peer, bytes: event.bytes ?? new Uint8Array() };
    case 'control':
      return {
        type: 'control',
        kind: (event.entryKind ?? 0) as EntryKind,
        view,
        op,
        payload: event.bytes ?? new Uint8Array(),
      };
    case 'caught-up':
      return { type: 'caught-up', view, at: event.atNs / nsPerMs };
    case 'gate-opened':
      return { type: 'gate-opened', view, at: event.atNs / nsPerMs };
    case 'input-held':
      return { type: 'input-held', view, lastOp: op };
    case 'surrendered':
      return { type: 'surrendered', view };
    case 'stream-broken':
      return { type: 'stream-broken', peer, generation: op, ...codeAndWhy(text()) };
    case 'feed-lost':
      return { type: 'feed-lost', peer, view, generation: op, ...codeAndWhy(text()) };
    case 'failed':
      return { type: 'failed', why: text() };
    case 'epoch-wrote':
      return { type: event.type, extents: extentRunsOf(event.bytes ?? new Uint8Array()) };
    case 'epoch-anchor': {
      const [branch = 0, epoch = 0, fed = 0] = event.numbers ?? [];
      return { type: event.type, branch, epoch, fed, at: event.atNs / nsPerMs };
    }
    case 'epoch-covers':
      return { type: event.type, peer, input: op };
    case 'repair-asked':
      return { type: event.type, peer, since: op };
    case 'repair-failed':
    case 'epoch-feed-ended':
      return { type: event.type, peer, why: text() };
    case 'epoch-continued':
      return { type: event.type, view, op };
    case 'repair-over':
    case 'epoch-devices-changed':
      return { type: event.type };
    case 'storage-error':
      return { type: event.type, why: text() };
    case 'epoch-settled':
      return { type: event.type, op, at: timeOf(event.atNs), failure: text() || null };
    case 'check-due':
      return { type: 'check-due', view, bytes: event.bytes ?? new Uint8Array() };
    case 'verdicts':
      return { type: 'verdicts', bytes: event.bytes ?? new Uint8Array() };
    case 'output-waits':
      return { type: 'output-waits' };
    case 'overdue':
      return { type: 'overdue', at: event.atNs / nsPerMs };
    case 'vm-attached':
      return { type: 'guest-attached' };
    case 'vm-detached':
      return { type: 'guest-detached' };
    case 'vm-refused':
      return { type: 'guest-refused' };
    default:
      return convertTransferEvent(event, text);
  }
}

function convertTransferEvent(event: NativeEvent, text: () => string): PlaneEvent {
  const { op } = event;
  switch (event.type) {
    case 'transfer-opened': {
      // Two grants: the inbox, prefixed with its length, and then the target's memory.
      const bytes = event.bytes ?? new Uint8Array();
      const length = Buffer.from(bytes).readUInt16LE(0);
      const [inbox, ram] = [bytes.slice(2, 2 + length), bytes.slice(2 + length)];
      return { type: 'transfer-opened', session: op, inbox, ram, beside: event.beside === 1 };
    }
    case 'transfer-round': {
      const [pages = 0, equal = 0, sent = 0, found = 0, partial = 0, ...more] = event.numbers ?? [];
      const [moved = 0, overheadBytes = 0, digestNs = 0, waitNs = 0, refineNs = 0, moveNs = 0] = more;
      const counts = { pages, equal, sent, found, partial, bytes: moved, overheadBytes };
      return {
        type: 'transfer-round',
        pending: event.pending ?? 0,
        session: op,
        figures: { ...counts, digestNs, waitNs, refineNs, moveNs },
      };
    }
    case 'transfer-held':
      return { type: 'transfer-held', session: op, op: event.numbers?.[0] ?? 0 };
    case 'transfer-captured': {
      const [pauseNs = 0, covered = 0, bytes = 0] = event.numbers ?? [];
      return { type: event.type, session: op, pauseMs: pauseNs / nsPerMs, covered, bytes };
    }
    case 'transfer-sent':
    case 'transfer-applied':
    case 'transfer-outrun':
    case 'transfer-installed':
    case 'transfer-taken':
      return { type: event.type, session: op };
    case 'transfer-progress': {
      const [passed = 0, all = 0, moved = 0, pages = 0] = event.numbers ?? [];
      return { type: 'transfer-progress', session: op, passed, all, memory: { passed: moved, all: pages } };
    }
    case 'transfer-arrived':
      return {
        type: 'transfer-arrived',
        session: op,
        op: event.numbers?.[0] ?? 0,
        bootOp: event.numbers?.[1] ?? 0,
        atomic: event.numbers?.[2] === 1,
      };
    case 'transfer-verified':
      return {
        type: 'transfer-verified',
        session: op,
        report: decodeVerifyReport(event.bytes ?? new Uint8Array()),
      };
    case 'transfer-failed':
      return { type: 'transfer-failed', session: op, code: /^[A-Z_]*/.exec(text())![0], why: text() };
    default:
      throw new Error(`unknown event of the addon: ${event.type}`);
  }
}

function extentRunsOf(bytes: Uint8Array): ExtentRun[] {
  const numbers = new Uint32Array(Uint8Array.from(bytes).buffer);
  return Array.from({ length: numbers.length / 2 }, (_, at) => [numbers[2 * at]!, numbers[2 * at + 1]!]);
}

function bytesOfRuns(runs: readonly ExtentRun[]): Uint8Array {
  const numbers = new Uint32Array(2 * runs.length);
  for (const [at, run] of runs.entries()) numbers.set(run, 2 * at);
  return new Uint8Array(numbers.buffer);
}

/**
 * Checks the servers' disks for silent corruption, once a month and for `falcon verify --disks` (docs/internals/scrub.md). The
 * primary drives a pass in steps. All servers store its state, so that any of them continues it.
 */
import type { NodeId } from '../../consensus/types.js';
import { serversOf } from '../../engine/vm/roster.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import { inEngine } from '../../lib/side-job.js';
import { hasScrub } from '../../wire/previous-protocol.js';
import { noteComparison, noteDisksEqual } from '../archive/chains.js';
import { Comparison } from './comparison.js';
import { ScrubLink } from './link.js';
import { decodeScrubMail } from './mail.js';
import { Interrupted, type ScrubPorts } from './ports.js';
import { storeRecords } from './records.js';
import { recorded, Repairs } from './repair.js';
import {
  differenceOf,
  dueForMs,
  nextPass,
  noPlaces,
  type Pass,
  type ScrubState,
} from '../../state/scrub-state.js';
import { StateStore } from './state-store.js';

/** What this primary keeps in memory of a pass. */
interface Drive {
  readonly key: string;
  readonly repairs: Repairs;
  isMarked: boolean;
  examinedAt: number;
  progressAt: number;
}

export class Scrub {
  readonly ports: ScrubPorts;
  private readonly link: ScrubLink;
  private readonly store: StateStore;
  private drive: Drive | null = null;
  private runs = 0;
  /** The view and the reachable servers when this primary last sent its state unasked. */
  private informed = '';
  private wake: () => void = () => undefined;

  constructor(ports: ScrubPorts) {
    this.ports = ports;
    this.link = new ScrubLink(ports);
    this.store = new StateStore(ports);
  }

  get state(): ScrubState {
    return this.store.current;
  }

  /** With one server there is nothing to compare. */
  get servers(): NodeId[] {
    return serversOf(this.ports.engine.vm.roster.survey());
  }

  /** On the primary: those of `members` that cannot take part now. */
  unready(members: readonly NodeId[]): NodeId[] {
    const { engine, self } = this.ports;
    const verdict = engine.vm.verdict();
    const isReady = (node: NodeId): boolean => {
      const standing = verdict?.members.find((one) => one.node === node)?.standing;
      return standing === 'in-sync' || standing === 'out-of-sync';
    };
    return members.filter((node) => (node === self ? verdict?.serving !== true : !isReady(node)));
  }

  /** Begins a pass at full speed, in place of any other, and returns its number. Errors: VERIFY_REFUSED. */
  request(backups: readonly NodeId[]): number {
    const { self, nameOf, engine } = this.ports;
    if (backups.includes(self)) throw new FalconError('VERIFY_REFUSED', `${nameOf(self)} is the primary`);
    if (!hasScrub(engine.vm.record.protocol))
      throw new FalconError('VERIFY_REFUSED', 'all members must be upgraded first');
    const { number } = this.begin([self, ...backups], true);
    this.link.interrupt();
    this.wake();
    return number;
  }

  /** Returns only after `stop`. */
  async run(): Promise<void> {
    const run = ++this.runs;
    this.store.set(this.state);
    while (run === this.runs) {
      try {
        if (await this.step(run)) continue;
      } catch (error) {
        if (!(error instanceof Interrupted)) throw error;
      }
      const { pass } = this.state;
      const isAwaited = pass?.isRequested === true && pass.endedAt === null;
      const woken = new Promise<void>((resolve) => (this.wake = resolve));
      await Promise.race([woken, this.ports.sleep(isAwaited ? bounds.scrubPollMs : bounds.scrubLookMs)]);
    }
  }

  stop(): void {
    this.runs++;
    this.link.interrupt();
  }

  async onMail(from: NodeId, bytes: Uint8Array): Promise<void> {
    const { engine } = this.ports;
    const message = decodeScrubMail(bytes);
    if (message.type === 'answer') return this.link.onAnswer(from, message);
    if (from !== engine.primary) return;
    if (message.type === 'question') return this.link.onQuestion(from, message);
    if (message.type === 'digests') {
      if (message.sizes.join() === this.sizes.join()) await storeRecords(this.ports, message);
      return;
    }
    const { complete, pass } = message.state;
    const isNew = complete !== null && complete.endedAt !== this.state.complete?.endedAt;
    if (isNew && pass?.endedAt === complete.endedAt && isClean(pass))
      inEngine(() => engine.vm.admin.disksFoundEqual(pass.startedAt));
    this.store.set(message.state);
    // This member may be the next primary, for which the operator then waits.
    if (pass?.isRequested === true) this.wake();
  }

  private get sizes(): readonly number[] {
    return this.ports.engine.vm.admin.generations?.sizes ?? [];
  }

  private begin(members: readonly NodeId[], isRequested: boolean): Pass {
    const pass = nextPass(this.state, {
      startedAt: this.ports.date(),
      members,
      isRequested,
      mayClear: this.ports.engine.vm.verdict()?.disksDiffer !== undefined,
      sizes: this.sizes,
    });
    this.publish({ ...this.state, pass });
    return pass;
  }

  private publish(state: ScrubState): void {
    const { self, engine } = this.ports;
    this.store.set(state);
    for (const peer of this.servers)
      if (peer !== self && engine.vm.roster.isReachable(peer)) this.link.send(peer, { type: 'state', state });
  }

  /** A server that was away would continue an old pass once it leads. */
  private informServers(): void {
    const { core, vm } = this.ports.engine;
    const now = [core.status.view, ...this.servers.filter((node) => vm.roster.isReachable(node))].join();
    if (now !== this.informed && this.state.pass !== null) this.publish(this.state);
    this.informed = now;
  }

  /** null: none runs, and none can begin. */
  private runningPass(): Pass | null {
    const { self, date } = this.ports;
    const { pass } = this.state;
    if (pass?.endedAt === null) return pass;
    if (dueForMs(this.state, date()) < 0) return null;
    const { servers } = this;
    if (servers.length < 2 || this.unready(servers).length > 0) return null;
    return this.begin([self, ...servers.filter((node) => node !== self)], false);
  }

  /** Returns whether it has done something. Errors: Interrupted. */
  private async step(run: number): Promise<boolean> {
    const { engine, self, now } = this.ports;
    const { generations } = engine.vm.admin;
    if (engine.role !== 'primary' || generations === null || !hasScrub(engine.vm.record.protocol))
      return false;
    this.informServers();
    const pass = this.runningPass();
    if (pass === null) return false;
    const { view } = engine.core.status;
    const key = `${view} ${pass.number}`;
    if (this.drive?.key !== key)
      this.drive = {
        key,
        repairs: new Repairs(this.ports),
        isMarked: false,
        examinedAt: now(),
        progressAt: now(),
      };
    const { drive, servers } = this;
    const members = [self, ...pass.members.filter((node) => node !== self && servers.includes(node))];
    const update = (next: Pass): true => {
      if (this.state.pass?.number === pass.number) this.publish({ ...this.state, pass: next });
      drive.progressAt = now();
      return true;
    };
    const isStalled = (): boolean => pass.isRequested && now() - drive.progressAt > bounds.scrubAwaitedMs;
    if (isStalled()) return update({ ...pass, isRequested: false });
    if (pass.sizes.join() !== this.sizes.join())
      return update({ ...pass, sizes: this.sizes, position: 0, suspects: [], differences: [] });
    if (generations.lineage.length === 0 || this.unready(members).length > 0) return false;
    const check = (): void => {
      const isSame = run === this.runs && this.state.pass?.number === pass.number;
      const leads = engine.role === 'primary' && engine.core.status.view === view;
      const areThere = members.every((node) => node === self || engine.vm.roster.isReachable(node));
      if (!isSame || !leads || !areThere || isStalled() || pass.sizes.join() !== this.sizes.join())
        throw new Interrupted();
    };
    const comparison = new Comparison(this.ports, this.link, {
      members,
      generations,
      restMs: restMsOf(pass),
      check,
      onProgress: () => (drive.progressAt = now()),
    });
    const next = await this.advance(pass, drive, comparison, members);
    check();
    if (next !== null) return update(next);
    await this.finish(pass, members);
    return true;
  }

  /** null: the pass has checked everything. */
  private async advance(
    pass: Pass,
    drive: Drive,
    comparison: Comparison,
    members: readonly NodeId[],
  ): Promise<Pass | null> {
    const { now } = this.ports;
    const { position, suspects } = pass;
    const isRead = position >= extentsOf(pass);
    const hasWaited = now() - drive.examinedAt >= bounds.scrubExamineEveryMs;
    if (suspects.length > 0 && (isRead || hasWaited || suspects.length >= bounds.scrubSuspectsMax)) {
      const findings = await comparison.examine(suspects);
      // A member whose whole volume has failed is replaced by other means.
      if (this.unready(members).length > 0) throw new Interrupted();
      const keep = async (known: Pass): Promise<void> => {
        comparison.check();
        const lost = pass.isRequested || known.lost.pages === 0 ? this.state.lost : known.lost;
        this.publish({ ...this.state, lost, pass: known });
        // An operator now learns of it, so the next pass accepts the data as it is.
        if (pass.isRequested)
          for (const { extent, pages } of findings) if (pages.length === 0) await comparison.forget(extent);
      };
      const next = await drive.repairs.act(pass, findings, () => comparison.check(), keep);
      drive.examinedAt = next.suspects.length > 0 ? -Infinity : now();
      return next;
    }
    if (isRead) return null;
    if (!drive.isMarked) await comparison.mark();
    drive.isMarked = true;
    const scanned = await comparison.scan(position);
    return { ...pass, position: position + scanned.count, suspects: [...suspects, ...scanned.suspects] };
  }

  private async finish(pass: Pass, members: readonly NodeId[]): Promise<void> {
    const { self, engine, date, report } = this.ports;
    const isComplete = this.servers.every((node) => pass.members.includes(node));
    const differing = engine.vm.verdict()?.disksDiffer ?? [];
    const { startedAt, lost, mayClear } = pass;
    if (isComplete && isClean(pass) && (mayClear || differing.length === 0))
      await recorded(() => noteDisksEqual(engine, startedAt));
    else if (mayClear && pass.members.includes(self))
      for (const node of members.filter((one) => differing.includes(one)))
        if (differenceOf(pass, self, node)?.isOpen !== true)
          await recorded(() => noteComparison(engine, node, 'equal'));
    if (this.state.pass?.number !== pass.number) return;
    const endedAt = date();
    const ofAll = { complete: { startedAt, endedAt }, lost: pass.isRequested ? noPlaces : lost };
    this.publish({ ...this.state, ...(isComplete && ofAll), pass: { ...pass, endedAt } });
    const found = pass.differences.length + lost.pages > 0 ? 'it has found damage' : 'the disks are equal';
    report({
      detail: `scrub of ${listed(members.map(this.ports.nameOf))} completed`,
      reason: found,
      isDamage: false,
    });
  }
}

function isClean({ differences }: Pass): boolean {
  return !differences.some(({ isOpen }) => isOpen);
}

export function extentsOf({ sizes }: Pass): number {
  return sizes.reduce((sum, size) => sum + size, 0);
}

/** Disks that would take longer than `scrubLongestMs` are read faster. */
function restMsOf(pass: Pass): number {
  if (pass.isRequested) return 0;
  return Math.min(1000 / bounds.scrubMiBPerSecond, bounds.scrubLongestMs / extentsOf(pass));
}

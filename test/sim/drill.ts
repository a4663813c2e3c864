/** A VM with a disk under client load, and the steps that operations and failures are scripted from. */
import { assert } from '../../src/lib/assert.js';
import { bounds } from '../../src/lib/bounds.js';
import { Random } from '../../src/lib/random.js';
import { Checkers } from './checkers.js';
import { leave, verdictOf } from './engine.js';
import { scratchSlot, slotsAPage } from './host-storage.js';
import { Ledger } from './ledger.js';
import { ProtectionCheckers } from './protection-checkers.js';
import { Restarts } from './restarts.js';
import { type SimNode, World, type WorldOptions } from './world.js';

/** After so long the primary's verdict has to account for a fault: five missed reports, and a margin. */
export const detectionMs = 150;
/** For each running guest, in each step. */
const scratchChance = 0.004;

/** Ends a script early. */
class Interrupted extends Error {}

export class Drill {
  readonly world: World;
  readonly random: Random;
  readonly ledger: Ledger;
  readonly checkers: Checkers;
  readonly judge: ProtectionCheckers;
  /** Hosts that died because the verdict tolerated it. */
  toleratedDeaths = 0;
  /** For anything that must happen. Above the longest retransmission timeout of the simulated TCP. */
  patienceMs = 8000;
  readonly restarts = new Restarts(this);
  private faultAtMs = -Infinity;
  private interrupts: (() => boolean) | null = null;

  constructor(options: WorldOptions) {
    this.world = new World({ ...options, disk: true });
    this.random = new Random(options.seed + 1);
    this.ledger = new Ledger(this.world, this.random.fork());
    this.checkers = new Checkers(this.world);
    assert(this.checkers.outputRule !== null, 'immediate output does not promise to keep drawn records');
    this.judge = new ProtectionCheckers(this.world, this.ledger, this.checkers.outputRule);
  }

  get nowMs(): number {
    return this.world.nowNs / 1e6;
  }

  get alive(): SimNode[] {
    return this.world.seated.filter(({ alive }) => alive);
  }

  /** The live members that can run a guest. */
  get hosts(): SimNode[] {
    return this.alive.filter(({ id }) => this.world.runsGuest(id));
  }

  get backups(): SimNode[] {
    return this.hosts.filter((node) => node !== this.judge.server);
  }

  /** What the primary reports; 0 while a fault may be undetected. */
  get tolerated(): number {
    const { server } = this.judge;
    return server === null || this.nowMs - this.faultAtMs < detectionMs
      ? 0
      : (verdictOf(server)?.tolerated ?? 0);
  }

  // ---- time

  /** Returns whether `reached` ended it early. */
  async pass(forMs: number, reached: () => boolean = () => false): Promise<boolean> {
    for (const end = this.nowMs + forMs; this.nowMs < end;) {
      await this.world.step();
      this.restarts.step();
      this.judge.check();
      this.ledger.step();
      this.checkers.check();
      this.writeScratch();
      if (this.interrupts?.() === true) throw new Interrupted();
      if (reached()) return true;
    }
    return false;
  }

  async until(complaint: string, reached: () => boolean): Promise<void> {
    assert(await this.pass(this.patienceMs, reached), `${complaint} within ${this.patienceMs} ms`);
  }

  async answer<T>(what: string, request: Promise<T>): Promise<T> {
    let settled = false;
    void Promise.allSettled([request]).then(() => (settled = true));
    await this.until(`${what} is not answered`, () => settled);
    return request;
  }

  async primary(): Promise<SimNode> {
    await this.until('nobody serves', () => this.judge.server !== null);
    return this.judge.server!;
  }

  /** Runs a script until it ends or `when` holds. */
  async interrupt(script: () => Promise<void>, when: () => boolean): Promise<void> {
    this.interrupts = when;
    try {
      await script();
    } catch (error) {
      if (!(error instanceof Interrupted)) throw error;
    } finally {
      this.interrupts = null;
    }
  }

  /** Every client gets an answer, over the connection that it has. */
  async served(complaint = 'clients are not served'): Promise<void> {
    this.ledger.resume();
    await this.until(complaint, this.ledger.probe());
  }

  /** All hosts come back, and the VM must become fully protected by itself. */
  async recover(): Promise<void> {
    const { world, judge } = this;
    this.startAll();
    await this.served();
    const designed = Math.floor((world.seated.length - 1) / 2);
    await this.until('protection does not return', () => {
      const { server } = judge;
      return (
        server !== null &&
        this.hosts.every(({ bootOp }) => bootOp === server.bootOp) &&
        verdictOf(server)?.tolerated === designed
      );
    });
    judge.checkRecords(judge.server!);
    judge.forbidBoot();
    this.faultAtMs = -Infinity;
    this.checkers.checkLogs();
  }

  /** A disk error counts until its retries have passed. Until then it may cost the primary its role and its guest. */
  async outlastDiskErrors(): Promise<void> {
    const isStalled = (node: SimNode): boolean => node.engine?.vm.guest.has('disk-stalled') === true;
    if (!this.hosts.some(isStalled)) return;
    await this.until('a disk stays stalled', () => !this.hosts.some(isStalled));
    await this.recover();
  }

  // ---- hosts

  /** Something has failed that the primary cannot know of yet. */
  fault(): void {
    this.faultAtMs = this.nowMs;
    this.judge.expectProtection(null);
  }

  /** Its links are cut first, so that nobody sees a connection close. */
  killSilently(node: SimNode): void {
    this.fault();
    this.isolate(node, true);
    this.world.kill(node, true);
  }

  /** A clean stop. The script is not interrupted in the middle of it. */
  async stop(...nodes: SimNode[]): Promise<void> {
    const { interrupts } = this;
    this.interrupts = null;
    for (const node of nodes) this.world.onOrder(node);
    const seals = await this.answer('shutdown', Promise.all(nodes.map((node) => leave(node))));
    await this.pass(bounds.farewellMs);
    for (const node of nodes) this.world.kill(node, false);
    for (const seal of seals) await seal();
    this.faultAtMs = this.nowMs;
    this.interrupts = interrupts;
  }

  start(node: SimNode): void {
    // Cut links deliver its last writes now. They are signs of life, so the verdict may lag again.
    if (this.world.nodes.some(({ id }) => this.world.isCut(node.id, id))) this.faultAtMs = this.nowMs;
    this.isolate(node, false);
    this.checkers.restarted(node);
    this.world.start(node);
  }

  startAll(): void {
    for (const node of this.world.seated) if (!node.alive) this.start(node);
  }

  isolate({ id }: SimNode, cut: boolean): void {
    for (const peer of this.world.nodes) {
      if (peer.id === id || this.world.isCut(id, peer.id) === cut) continue;
      this.world.cut(id, peer.id, cut);
      this.world.cut(peer.id, id, cut);
    }
  }

  /** Each guest writes data of its own that it never flushes, as logs and swap are. */
  private writeScratch(): void {
    const { random, world } = this;
    for (const { id, guest } of world.nodes) {
      if (guest?.running !== true || !random.chance(scratchChance)) continue;
      const slot = scratchSlot(1 + random.below(this.ledger.diskMiB - 1), random.below(slotsAPage));
      world.sim.writeUnflushed(id, slot, random.uint32());
    }
  }
}

/** Scripts for regression tests of a VM without a disk, whose clients send single frames. */
import { safetyOf } from '../../../src/consensus/safety.js';
import { assert } from '../../../src/lib/assert.js';
import { bounds } from '../../../src/lib/bounds.js';
import { Checkers } from '../../sim/checkers.js';
import { awaited, boot, guestRuns, sessionsOf } from '../../sim/engine.js';
import { exchange } from '../../sim/exchange.js';
import { OutputRule } from '../../sim/output-rule.js';
import { requestFrame, SeedFailure } from '../../sim/run.js';
import { otherTimes } from '../../sim/settings.js';
import { type SimNode, stepNs, World, type WorldOptions } from '../../sim/world.js';

const stepsPerMs = 1e6 / stepNs;
/** Longer than a change of the safety settings may stay pending. */
const patienceMs = 1.5 * bounds.safetyChangeMs;

/** A cluster under a client's requests. */
class Cluster {
  readonly world: World;
  readonly checkers: Checkers;
  /** The members that get the client's requests. */
  reached: readonly SimNode[];
  requestEveryMs = 5;
  requestBytes = 100;
  private requests = 0;
  private steps = 0;

  constructor(options: WorldOptions) {
    this.world = new World(options);
    this.checkers = new Checkers(this.world);
    this.reached = this.world.nodes;
  }

  get server(): SimNode | undefined {
    return this.world.nodes.find(({ seen }) => seen.gateOpen);
  }

  others(node: SimNode): SimNode[] {
    return this.world.nodes.filter((other) => other !== node);
  }

  /** Returns whether `done` ended it early. */
  async pass(forMs: number, done = (): boolean => false): Promise<boolean> {
    for (let step = 0; step < forMs * stepsPerMs && !done(); step++) {
      await this.world.step();
      this.checkers.check();
      if (this.steps++ % (this.requestEveryMs * stepsPerMs) !== 0) continue;
      const frame = requestFrame(++this.requests, this.requestBytes);
      for (const { id, alive } of this.reached) if (alive) this.world.sim.inject(id, frame);
    }
    return done();
  }

  async until(complaint: string, done: () => boolean): Promise<void> {
    assert(await this.pass(patienceMs, done), `${complaint} within ${patienceMs} ms`);
  }

  /** Returns the primary, once it has answered a new request. */
  async served(): Promise<SimNode> {
    const first = this.requests + 1;
    await this.until(
      'clients are not served',
      () => this.server !== undefined && [...this.checkers.answered].some((id) => id >= first),
    );
    return this.server!;
  }

  /** As `served`, with all its guests. */
  async recovered(): Promise<SimNode> {
    await this.until('a member has no guest', () =>
      this.world.nodes.every((node) => guestRuns(node) || !this.world.runsGuest(node.id)),
    );
    return this.served();
  }

  async moveTo(node: SimNode): Promise<void> {
    await this.until('leadership does not move', () => {
      const engine = this.server?.engine;
      if (this.server !== node && engine?.core.status.transfer === null)
        void engine.transferLeadership(node.id);
      return this.server === node;
    });
  }

  restart(node: SimNode, losePower = false): void {
    this.world.kill(node, losePower);
    this.checkers.restarted(node);
    this.world.start(node);
  }

  isolate(node: SimNode, cut: boolean): void {
    for (const { id } of this.others(node)) {
      this.world.cut(node.id, id, cut);
      this.world.cut(id, node.id, cut);
    }
  }
}

function inSyncSetOf({ engine }: SimNode): readonly number[] {
  return engine?.vm.roster.inSync.current?.members ?? [];
}

/** Makes a run of `script`, before and after which the cluster serves with all its guests. */
function runOf(
  world: Partial<WorldOptions>,
  script: (cluster: Cluster, primary: SimNode) => Promise<void>,
): (seed: number) => Promise<void> {
  const usual = { members: 3, durability: 'disk', drift: 0.01, witness: false, shortLogs: false } as const;
  return async (seed) => {
    const cluster = new Cluster({ ...usual, release: 'immediate', backups: 'active', seed, ...world });
    try {
      await script(cluster, await cluster.recovered());
      await cluster.recovered();
      cluster.checkers.checkLogs();
    } catch (error) {
      throw new SeedFailure(seed, error, cluster.world.trace);
    } finally {
      cluster.world.close();
    }
  };
}

/** A backup loses power with entries that are not fsynced, and then starts twice with durability `disk`. */
export const damagedLogStartsTwice = runOf({ durability: 'memory' }, async (cluster, primary) => {
  const node = cluster.others(primary)[0]!;
  cluster.requestEveryMs = 1;
  cluster.requestBytes = 1400;
  node.diskSpeed = 0.05;
  await cluster.pass(100);
  node.durability = 'disk';
  cluster.restart(node, true);
  cluster.restart(node);
  node.durability = 'memory';
  cluster.restart(node);
});

/** A primary restarts before any member has stored its announcement, and announces other lease times. */
export const primaryAnnouncesTwice = runOf({}, async (cluster, primary) => {
  const { nodes } = cluster.world;
  const [first, second] = otherTimes.slice(1).map((timing) => safetyOf({ timing, durability: 'disk' }));
  let finishStores = (): void => undefined;
  const stored = new Promise<void>((resolve) => (finishStores = resolve));
  for (const node of nodes) {
    const waits = node === primary ? new Promise<void>(() => undefined) : stored;
    exchange(node.engine!.safety['ports'], 'keepSafety', (keep) => (state) => waits.then(() => keep(state)));
  }
  await cluster.until('the change is refused', () => primary.engine!.safety.ask(first!).length === 0);
  await cluster.pass(50);
  cluster.restart(primary);
  await cluster.recovered();
  await cluster.moveTo(primary);
  await cluster.until('the change is refused', () => primary.engine!.safety.ask(second!).length === 0);
  await cluster.pass(50);
  finishStores();
  await cluster.until('the change does not end', () =>
    nodes.every(({ engine }) => engine!.safety.state.count === 1 && engine!.safety.state.next === null),
  );
  const leases = new Set(nodes.map(({ engine }) => engine!.safety.state.inForce.leaseMs));
  assert(leases.size === 1, 'the members have adopted different lease times');
});

/**
 * The primary serves without backups, is partitioned, and answers requests that the others never get.
 * Returns a function that ends the faults.
 */
async function answerWithoutCommit(cluster: Cluster, primary: SimNode): Promise<() => void> {
  const resumeResyncs = exchange(sessionsOf(primary)!, 'tick', () => () => undefined);
  await cluster.until('the primary does not serve alone', () => inSyncSetOf(primary).length === 1);
  await cluster.served();
  cluster.isolate(primary, true);
  cluster.reached = [primary];
  cluster.requestEveryMs = 0.5;
  await cluster.served();
  await cluster.until('the lease does not end', () => cluster.server === undefined);
  cluster.reached = cluster.others(primary);
  cluster.requestEveryMs = 5;
  return () => {
    resumeResyncs();
    cluster.isolate(primary, false);
    cluster.reached = cluster.world.nodes;
  };
}

/** The others elect a primary, and their stale guests take other requests. */
export const lonePrimaryIsPartitioned = runOf({ release: 'synchronised' }, async (cluster, primary) => {
  const heal = await answerWithoutCommit(cluster, primary);
  await cluster.pass(500);
  heal();
});

/** The primary's host dies, and an operator continues with a stale guest. */
export const lonePrimaryIsGivenUp = runOf({ release: 'synchronised' }, async (cluster, primary) => {
  const { world, checkers } = cluster;
  const heal = await answerWithoutCommit(cluster, primary);
  cluster.reached = [];
  world.kill(primary, true);
  for (const { engine } of cluster.others(primary)) engine!.onPeerDown(primary.id);
  const waiting = (): SimNode | undefined => world.nodes.find((node) => awaited(node).includes(primary.id));
  await cluster.until('the VM does not wait for its primary', () => waiting() !== undefined);
  checkers.giveUp(primary.id);
  assert(boot(waiting()!, null) === null, 'falcon boot is refused');
  await cluster.until('no guest serves', () => cluster.server !== undefined);
  checkers.nothingForgotten(cluster.server!);
  heal();
  checkers.restarted(primary);
  world.start(primary);
});

/** A checker reads the in-sync set so late that only the log of a paused witness still has its entry. */
export const primaryReleasesEntry = runOf(
  { members: 5, witness: true, release: 'compared', shortLogs: true },
  async (cluster) => {
    const { world, checkers } = cluster;
    const [primary, lost] = world.nodes as [SimNode, SimNode];
    const witness = world.nodes.at(-1)!;
    await cluster.moveTo(primary);
    await cluster.until('a backup is not in sync', () => inSyncSetOf(witness).length === 4);
    const checker = new OutputRule(world);
    checker.read();
    world.kill(lost, false);
    await cluster.until('the dead backup stays in sync', () => !inSyncSetOf(witness).includes(lost.id));
    witness.paused = true;
    const { commitOp } = world.progress(witness);
    cluster.requestEveryMs = 1;
    cluster.requestBytes = 1400;
    await cluster.until('the log is not released', () => world.progress(primary).base.op >= commitOp);
    checker.read();
    assert(checker.isIn(primary) && !checker.isIn(lost), 'the checker has skipped the entry');
    witness.paused = false;
    checkers.restarted(lost);
    world.start(lost);
  },
);

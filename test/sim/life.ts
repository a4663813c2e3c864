/** A calm world under a client's requests, and mishaps of one replica at a time. */
import type { Test } from 'tap';

import type { Operation } from '../../cluster/demo/registers.js';
import { Random } from '../../src/lib/random.js';
import { calmWorld, type Layout, stepsPerMs } from './calm-world.js';
import type { Checkers } from './checkers.js';
import { guestRuns, isStale } from './engine.js';
import { requestFrame } from './run.js';
import type { SimClients } from './native-simulation.js';
import type { SimNode, World, WorldOptions } from './world.js';

const clients = 6;

export class Life {
  readonly world: World;
  readonly checkers: Checkers;
  private readonly random: Random;
  private requests = 0;
  private opened = false;
  /** Runs before the checkers take what has left. */
  stepOwnClients = (): void => undefined;
  seen: SimClients = {
    waiting: [],
    troubles: [],
    transferred: 0,
    echoed: 0,
    forwarded: 0,
    echoArrived: 0,
    connections: 0,
  };

  constructor(
    t: Test,
    seed: number,
    release: WorldOptions['release'],
    backups?: WorldOptions['backups'],
    layout: Layout = {},
  ) {
    ({ world: this.world, checkers: this.checkers } = calmWorld(t, seed, release, 'disk', backups, layout));
    this.random = new Random(seed);
  }

  open(): void {
    // No two guests draw the same numbers: with immediate output what one has drawn does not survive it.
    const draws = this.world.options.release !== 'immediate';
    this.world.sim.openClients(
      clients,
      this.random.uint32(),
      this.world.nowNs,
      draws,
      this.world.options.routes === true,
    );
    this.opened = true;
  }

  async pass(forMs: number, ask = true, until: () => boolean = () => false): Promise<boolean> {
    for (let step = 0; step < forMs * stepsPerMs; step++) {
      if (until()) return true;
      await this.world.step();
      if (this.opened) this.seen = this.world.sim.stepClients(this.world.nowNs, ask);
      this.stepOwnClients();
      this.checkers.check();
      if (step % (20 * stepsPerMs) !== 0) continue;
      const frame = requestFrame(++this.requests, 100);
      for (const node of this.world.nodes) this.world.sim.inject(node.id, frame);
    }
    return until();
  }

  /** Everybody but a witness has a whole guest, and somebody serves whose place another could take. */
  readonly whole = (): boolean =>
    this.world.nodes.every((node) => !this.world.runsGuest(node.id) || (guestRuns(node) && !isStale(node))) &&
    this.primary() !== undefined &&
    this.primary()?.engine?.vm.roster.inSync.current?.members.length !== 1;

  primary(): SimNode | undefined {
    const { sim } = this.world;
    return this.world.nodes.find(
      (node) => node.engine?.role === 'primary' && sim.mayRelease(node.id, this.world.localNs(node)),
    );
  }

  /** Of one replica, the primary more often than not. What ends it by itself is over when this returns. */
  async mishap(): Promise<void> {
    const { world, random } = this;
    // One that was paused for a moment may be losing its leadership still.
    const primary = this.primary();
    if (primary === undefined) return;
    const node = random.chance(0.6) ? primary : random.pick(world.nodes);
    const forMs = 20 + random.below(400);
    switch (random.below(5)) {
      case 0:
        world.log(`transfer from ${primary.id}`);
        void primary.engine?.transferLeadership(null);
        return;
      case 1:
        world.log(`pause ${node.id}`);
        node.paused = true;
        await this.pass(forMs);
        node.paused = false;
        return;
      case 2:
        world.log(`the guest of ${node.id} ends`);
        node.guest?.endByItself();
        return;
      default:
        await this.restart(node, forMs);
    }
  }

  async restart(node: SimNode, deadMs: number): Promise<void> {
    this.world.kill(node, this.random.chance(0.5));
    await this.pass(deadMs);
    this.checkers.restarted(node);
    this.world.start(node);
  }

  operations(): Operation[] {
    return this.world.sim.operations().map(({ key, value, write, startNs, endNs }) => ({
      key: `key ${key}`,
      kind: write ? 'write' : 'read',
      value: value === 0 ? null : String(value),
      startMs: startNs / 1e6,
      endMs: endNs / 1e6,
    }));
  }

  get trace(): readonly string[] {
    return this.world.trace;
  }
}

/**
 * Two paths between each pair of members, chosen by the real core. The world has one link for a pair, which is cut where the
 * path in use is. A probe and its answer take one step.
 */
import type { NodeId } from '../../src/consensus/types.js';
import { PathChoice } from '../../src/paths/choice.js';
import type { World } from './world.js';

const twoPaths = [{ isOptional: false }, { isOptional: false }];

class Pair {
  current = 0;
  suspectedAt = -Infinity;
  dueAt = 0;
  /** After a failure: when the handshake on the other path ends. */
  connectsAt: number | null = null;
  probes: { readonly path: number; readonly sentAt: number; readonly rerouting: boolean }[] = [];
  readonly dialler: NodeId;
  readonly peer: NodeId;
  readonly choice: PathChoice;

  constructor(dialler: NodeId, peer: NodeId) {
    this.dialler = dialler;
    this.peer = peer;
    this.choice = new PathChoice(twoPaths, [dialler, peer]);
  }
}

export class SimPaths {
  moves = 0;
  private readonly world: World;
  private readonly handshakeMs: number;
  private readonly pairs: readonly Pair[];
  private readonly dead = new Set<string>();

  constructor(world: World, handshakeMs: number) {
    this.world = world;
    this.handshakeMs = handshakeMs;
    const ids = world.seated.map(({ id }) => id);
    this.pairs = ids.flatMap((high) => ids.filter((low) => low < high).map((low) => new Pair(high, low)));
  }

  get onFallback(): number {
    return this.pairs.filter(({ current }) => current > 0).length;
  }

  /** One direction of a path. */
  set(path: number, from: NodeId, to: NodeId, works: boolean): void {
    this.dead[works ? 'delete' : 'add'](`${path} ${from}>${to}`);
    this.applyTo(this.pairOf(from, to));
  }

  suspect(node: NodeId, peer: NodeId): void {
    const pair = this.pairOf(node, peer);
    if (node !== pair.dialler && ![0, 1].some((path) => this.works(path, node, peer))) return;
    pair.suspectedAt = pair.dueAt = this.world.nowNs / 1e6;
  }

  step(): void {
    const now = this.world.nowNs / 1e6;
    for (const pair of this.pairs) {
      this.answerProbes(pair, now);
      if (now >= (pair.connectsAt ?? Infinity)) {
        pair.connectsAt = null;
        this.applyTo(pair);
      }
      if (now >= pair.dueAt) this.decide(pair, now);
    }
  }

  private answerProbes(pair: Pair, now: number): void {
    const { dialler, peer } = pair;
    for (const { path, sentAt, rerouting } of pair.probes.splice(0)) {
      if (!this.works(path, dialler, peer)) continue;
      if (rerouting) this.world.nodes[peer]!.engine?.onPeerRerouting(dialler);
      if (this.works(path, peer, dialler)) pair.choice.answered(path, sentAt, now);
    }
  }

  private decide(pair: Pair, now: number): void {
    const { world } = this;
    const { dialler, peer, current, suspectedAt } = pair;
    const { engine } = world.nodes[dialler]!;
    const [connected, busy] = [world.hasBootstrap(dialler, peer), engine?.vm.isResyncingWith(peer) ?? false];
    const { probe, move, rerouting, restMs } = pair.choice.step({
      now,
      current,
      suspectedAt,
      connected,
      busy,
    });
    pair.dueAt = now + restMs;
    pair.probes = probe.map((path) => ({ path, sentAt: now, rerouting }));
    if (rerouting) engine?.onPeerRerouting(peer);
    if (move === null) return;
    world.log(`${dialler} and ${peer} move to path ${move.to}: ${move.cause}`);
    this.moves++;
    pair.current = move.to;
    pair.suspectedAt = -Infinity;
    if (move.cause === 'failed') {
      pair.connectsAt = now + this.handshakeMs;
      engine?.onPeerDown(peer);
    }
    world.reconnect(dialler, peer);
    this.applyTo(pair);
  }

  private applyTo({ dialler, peer, current, connectsAt }: Pair): void {
    for (const [from, to] of [
      [dialler, peer],
      [peer, dialler],
    ] as const) {
      const isCut = connectsAt !== null || !this.works(current, from, to);
      if (this.world.isCut(from, to) !== isCut) this.world.cut(from, to, isCut);
    }
  }

  private works(path: number, from: NodeId, to: NodeId): boolean {
    return !this.dead.has(`${path} ${from}>${to}`);
  }

  private pairOf(one: NodeId, other: NodeId): Pair {
    return this.pairs.find(
      ({ dialler, peer }) => dialler === Math.max(one, other) && peer === Math.min(one, other),
    )!;
  }
}

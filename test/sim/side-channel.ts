/** The bootstrap's connections as the side channel: messages take the link's delay, and wait behind nothing. */
import type { NodeId } from '../../src/consensus/types.js';
import type { LinkDelays } from './link-delays.js';
import type { SimNode, World } from './world.js';

interface Message {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly bytes: Uint8Array;
  readonly dueNs: number;
}

export class SideChannel {
  private readonly world: World;
  private readonly delays: LinkDelays;
  private messages: Message[] = [];

  constructor(world: World, delays: LinkDelays) {
    this.world = world;
    this.delays = delays;
  }

  send(from: NodeId, to: NodeId, bytes: Uint8Array): void {
    const dueNs = this.world.nowNs + this.delays.of(from, to) * 1e6;
    if (this.works(from, to)) this.messages.push({ from, to, bytes, dueNs });
  }

  /** What is due for a process that runs. */
  deliver({ id, engine }: SimNode): void {
    if (this.messages.length === 0) return;
    const isDue = ({ to, dueNs }: Message): boolean => to === id && dueNs < this.world.nowNs;
    const due = this.messages.filter(isDue);
    this.messages = this.messages.filter((one) => !isDue(one) && this.works(one.from, one.to));
    for (const { from, bytes } of due) if (this.works(from, id)) engine?.onUrgent(from, bytes);
  }

  private works(from: NodeId, to: NodeId): boolean {
    return this.world.hasBootstrap(from, to) && !this.world.isCut(from, to);
  }
}

/** The sessions with the agents of a test VM (src/hosts/selftest/agent.ts): one on each host, or one on this machine. */
import type { ClusterPlace } from '../../api/directory/cluster.js';
import type { NodeConfig } from '../../api/config/config.js';
import { Channel } from '../../hosts/channel.js';
import { hasMachines } from '../../hosts/open-cluster.js';
import type { Platform } from '../../hosts/selftest/platform.js';
import type { Relayed } from '../../hosts/selftest/relay.js';
import { HostSession } from '../../hosts/session.js';
import { sessionWith } from '../../hosts/sessions.js';
import { startHostProgram } from '../../hosts/ssh.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';

export interface TestedHost extends Platform {
  readonly nodes: readonly string[];
}

interface Agent {
  readonly session: HostSession;
  readonly nodes: readonly NodeConfig[];
}

function serveHere(): Channel {
  return new Channel('this machine', startHostProgram(['serve']));
}

export class Agents {
  private readonly place: ClusterPlace;
  private readonly all: readonly Agent[];

  constructor(place: ClusterPlace) {
    const { nodes } = place.config;
    this.place = place;
    this.all = hasMachines(place)
      ? nodes.map((node) => ({ session: sessionWith(node.ssh!), nodes: [node] }))
      : [{ session: new HostSession('this machine', serveHere), nodes }];
  }

  /** Before the VM is made. Errors: those of SelftestAgent.open. */
  open(limitMs: number): Promise<TestedHost[]> {
    const { cluster } = this.place.config;
    const directory = hasMachines(this.place) ? null : this.place.directory;
    const open = async ({ session, nodes }: Agent): Promise<TestedHost> => {
      const platform = await session.request(
        'selftest-open',
        { cluster, directory, limitMs },
        bounds.hostFactsMs,
      );
      return { nodes: nodes.map(({ name }) => name), ...platform };
    };
    return Promise.all(this.all.map(open));
  }

  /** To every host with a guest, as a switch floods a frame. */
  send(datagram: Buffer): Promise<Relayed | null>[] {
    const params = { datagram: datagram.toString('base64') };
    return this.all
      .filter(({ nodes }) => nodes.some(({ vm }) => vm))
      .map(({ session }) => session.request('selftest-exchange', params, bounds.hostStartMs));
  }

  async kill(node: string, step: 'freeze' | 'kill'): Promise<void> {
    const { session } = this.all.find(({ nodes }) => nodes.some(({ name }) => name === node))!;
    await session.request('selftest-kill', { node, step }, bounds.hostFactsMs);
  }

  /** Each removes its part of the VM. Returns why some could not. */
  async close(): Promise<string[]> {
    const close = async ({ session }: Agent): Promise<string[]> => {
      try {
        await session.request('selftest-close', {}, bounds.hostStopMs);
        return [];
      } catch (error) {
        return [messageOf(error)];
      }
    };
    return (await Promise.all(this.all.map(close))).flat();
  }
}

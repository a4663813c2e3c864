/** Joins the private LAN of a cluster on one machine to a bridge of that machine. */
import { FalconError } from '../../lib/errors.js';
import { says } from '../../lib/processes.js';
import { ip, joinVeth } from './bridge.js';
import { SpanningTree } from './spanning-tree.js';

export interface Uplink {
  /** The end on this machine's bridge. It goes away with the namespace. */
  readonly device: string;
  /** As in `nodes[].bridges`. */
  readonly port: string;
  readonly mtu: number;
  readonly netns: string;
  /** The switch in that namespace. */
  readonly lan: string;
  readonly learning: boolean;
}

/** Makes what is missing, and returns when the bridge forwards. Errors: TAP_OPEN. */
export async function joinUplink({ device, port, mtu, netns, lan, learning }: Uplink): Promise<void> {
  if (says('ip', 'link', 'show', 'dev', device) === null) {
    joinVeth({ tap: device, bridge: port, mtu, learning: true }, netns);
    ip('-n', netns, 'link', 'set', device, 'master', lan);
    ip('-n', netns, 'link', 'set', device, 'type', 'bridge_slave', 'learning', learning ? 'on' : 'off');
    ip('-n', netns, 'link', 'set', device, 'up');
  }
  if (!(await new SpanningTree().awaitForwarding([device], () => undefined)))
    throw new FalconError('TAP_OPEN', `${port} does not forward on its port ${device}`);
}

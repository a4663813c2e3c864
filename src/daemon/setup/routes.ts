/** The configuration, as the choice of paths takes it, and a chosen route as the data plane does. */
import type { NativeReplica, NativeRoute } from '../../adapters/addon/native.js';
import { WorkerRdmaTest } from '../../adapters/addon/rdma-test.js';
import { verbsOptions } from '../../adapters/addon/verbs-options.js';
import type { RdmaOptions, Route } from '../../adapters/control/bootstrap-types.js';
import { linkAt } from '../../adapters/host/link-speed.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { idOf } from '../../api/config/membership.js';
import { bounds } from '../../lib/bounds.js';

const bitsPerMbit = 1e6;

/** A fallback may share its network with clients. So it is encrypted, and leaves them half of its NIC. */
export function nativeRoute({ path }: Route, { fallbackMbit }: NodeConfig): NativeRoute {
  const { from = '', to = '', isFallback = false } = path ?? {};
  if (!isFallback) return { from, to, encrypts: false, bytesPerSecond: 0 };
  const linkBits = (): number => linkAt(from, [])?.bitsPerSecond ?? bounds.fallbackLinkMbit * bitsPerMbit;
  const bits = fallbackMbit === undefined ? linkBits() / 2 : fallbackMbit * bitsPerMbit;
  return { from, to, encrypts: true, bytesPerSecond: Math.round(bits / 8) };
}

export function rdmaOptions(
  config: ClusterConfig,
  node: NodeConfig,
  replica: NativeReplica,
  isBusy: (peer: number) => boolean,
): RdmaOptions {
  const options = verbsOptions(config.verbs, node, { waitsForDevice: false });
  return {
    isBusy,
    isUp: () => replica.link()?.down === '',
    tcpDescriptor: () => replica.tcpDescriptor(),
    test: (peer) => new WorkerRdmaTest({ options, self: idOf(config, node.name), peer }),
  };
}

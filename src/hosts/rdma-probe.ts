/**
 * One host's part of the RDMA test of `falcon doctor`. The probe has the node's settings, and queue pairs and memory of its own,
 * so it works beside a running replica. It lives until it is closed or the session ends.
 */
import {
  loadNative,
  type NativeLink,
  type NativeRdmaProbe,
  withNativeErrors,
} from '../adapters/addon/native.js';
import { testWrites } from '../adapters/addon/rdma-writes.js';
import { verbsOptions } from '../adapters/addon/verbs-options.js';
import type { ClusterConfig, NodeConfig } from '../api/config/config.js';
import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';

/** Both sides connect, with the same number, before either writes. */
export type RdmaProbeStep =
  | { readonly step: 'open' | 'close' }
  | {
      readonly step: 'connect';
      readonly peer: string;
      readonly connection: number;
      readonly descriptor: string;
    }
  | { readonly step: 'write'; readonly peer: string };

export interface RdmaEndpoint {
  readonly link: NativeLink;
  readonly descriptor: string;
}

/** A write fails after about 2 s, whatever the cluster's own timeouts are. */
const patience = { timeout: 17, retry: 3 };

const probes = new Map<string, NativeRdmaProbe>();

/** Only `open` returns an endpoint. Errors: VERBS_OPEN, FABRIC_REGION, FABRIC_CONNECT, FABRIC_DOWN, FABRIC_CORRUPT, REQUEST_INVALID. */
export function runRdmaProbeStep(
  config: ClusterConfig,
  node: NodeConfig,
  request: RdmaProbeStep,
): RdmaEndpoint | null {
  const key = `${config.cluster}/${node.name}`;
  const probe = probes.get(key);
  if (!('peer' in request)) {
    probe?.close();
    probes.delete(key);
    return request.step === 'open' ? open(key, config, node) : null;
  }
  const peer = indexOf(config, request.peer);
  if (probe === undefined) throw new FalconError('REQUEST_INVALID', 'the RDMA probe is not open');
  if (request.step === 'write') testWrites(probe, peer);
  else withNativeErrors(() => probe.connect(peer, request.connection, request.descriptor));
  return null;
}

function open(key: string, config: ClusterConfig, node: NodeConfig): RdmaEndpoint {
  const { RdmaProbe } = loadNative();
  const options = verbsOptions({ ...config.verbs, ...patience }, node, { waitsForDevice: false });
  const self = indexOf(config, node.name);
  const probe = withNativeErrors(() => new RdmaProbe(options, self, bounds.rdmaProbeBytes));
  probes.set(key, probe);
  return { link: probe.link(), descriptor: probe.descriptor() };
}

function indexOf({ nodes }: ClusterConfig, node: string): number {
  const index = nodes.findIndex(({ name }) => name === node);
  if (index < 0) throw new FalconError('REQUEST_INVALID', `no node ${node}`);
  return index;
}

/** Which tap of a node joins which of its host's bridges. */
import type { JoinedTap } from '../../lib/bridge-port.js';
import type { ClusterConfig, NodeConfig } from './config.js';
import { cardsOf } from './vm-config.js';

export function tapsOf({ vm, lan }: ClusterConfig, node: NodeConfig): JoinedTap[] {
  if (!node.vm) return [];
  const mtu = vm.kind === 'qemu' ? vm.mtu : 1500;
  return cardsOf(vm).flatMap(({ tap }, index) => {
    const bridge = node.bridges[index];
    return bridge === undefined ? [] : [{ tap, bridge, mtu, learning: lan === 'learn' }];
  });
}

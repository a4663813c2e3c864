/** falcon-test.node (test/sim/native/test_module.cc): the addon with the simulator and with input faults. */
import {
  loadAddon,
  type NativeAddon,
  type NativeReplica,
  type NativeReplicaOptions,
} from '../../src/adapters/addon/native.js';

export interface FaultyReplicaOptions extends NativeReplicaOptions {
  /** In the guest's input, each text is replaced by another of the same length. */
  readonly faults?: readonly { readonly from: Uint8Array; readonly to: Uint8Array }[];
}

export interface TestAddon extends NativeAddon {
  readonly Replica: new (options: FaultyReplicaOptions) => NativeReplica;
  readonly Simulation: new (members: number, seed: number) => unknown;
}

export function loadTestAddon(): TestAddon {
  return loadAddon('falcon-test.node') as TestAddon;
}

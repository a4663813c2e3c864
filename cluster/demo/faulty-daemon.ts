/**
 * falcond with a fault, for demos and tests: in the input of one node's guest, texts are replaced by others of the same
 * length, so that this guest alone responds differently. `withFaultyInput` in troubles.ts selects it. It is not shipped.
 */
import {
  loadNative,
  type NativeReplica,
  type NativeReplicaOptions,
} from '../../src/adapters/addon/native.js';
import { loadTestAddon } from '../../test/support/test-addon.js';

export interface InputFault {
  readonly node: string;
  readonly replace: readonly (readonly [from: string, to: string])[];
}

const { node, replace } = JSON.parse(process.env['FALCON_TEST_FAULT'] ?? '') as InputFault;

if (process.argv[process.argv.indexOf('--node') + 1] === node) {
  const addon = loadTestAddon();
  const faults = replace.map(([from, to]) => ({ from: Buffer.from(from), to: Buffer.from(to) }));
  const construct = (Replica: typeof addon.Replica, [options]: [NativeReplicaOptions]): NativeReplica =>
    new Replica({ ...options, faults });
  Object.assign(loadNative(), addon, { Replica: new Proxy(addon.Replica, { construct }) });
}

await import('../../src/daemon/main.js');

/** The thread of rdma-test.ts. A step that fails ends it with its error. */
import { parentPort, workerData } from 'node:worker_threads';

import { bounds } from '../../lib/bounds.js';
import { loadNative, type NativeVerbsOptions } from './native.js';
import { testWrites } from './rdma-writes.js';

export interface RdmaTestSetting {
  readonly options: NativeVerbsOptions;
  readonly self: number;
  readonly peer: number;
}

export type RdmaTestStep =
  | { readonly step: 'open' | 'write' }
  | { readonly step: 'connect'; readonly connection: number; readonly descriptor: string };

const { options, self, peer } = workerData as RdmaTestSetting;
const probe = new (loadNative().RdmaProbe)(options, self, bounds.rdmaProbeBytes);

parentPort?.on('message', (request: RdmaTestStep) => {
  if (request.step === 'connect') probe.connect(peer, request.connection, request.descriptor);
  if (request.step === 'write') testWrites(probe, peer);
  parentPort?.postMessage(request.step === 'open' ? probe.descriptor() : '');
});

/** What can be wrong with a simulated host that has not died. */
import type { NativeFaults } from './native-simulation.js';

export type VolumeFault = 'hung' | 'full' | null;

export interface HostFaults extends Omit<NativeFaults, 'logFull' | 'logFails'> {
  /** The daemon's event loop stands still, and its data plane runs on. */
  readonly eventLoopHangs: boolean;
  /** Of the node's directory and the log. `failed`: the log's fsyncs fail, and no probe notices. */
  readonly logVolume: VolumeFault | 'failed';
  readonly imageVolume: VolumeFault;
  /** The hypervisor refuses every device state. */
  readonly loadsFail: boolean;
  /** The hypervisor answers every attempt to adopt its guest with an error. */
  readonly adoptionFails: boolean;
  /** The guest never reports that it is ready. */
  readonly agentIsGone: boolean;
}

export const noFaults: HostFaults = {
  eventLoopHangs: false,
  hypervisorHangs: false,
  logVolume: null,
  imageVolume: null,
  lanDropsInput: false,
  lanDropsOutput: false,
  nicDisabled: false,
  checkpointsHang: false,
  deviceRemoved: false,
  planeWritesFail: false,
  loadsFail: false,
  adoptionFails: false,
  agentIsGone: false,
};

export function noSpace(): Error {
  return Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' });
}

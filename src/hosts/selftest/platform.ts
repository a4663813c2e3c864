/** What a bug report needs to know of a host. */
import { availableParallelism, cpus, release } from 'node:os';

import { version } from '../../lib/formats.js';
import { readTrimmed } from '../../lib/optional-file.js';

export interface Platform {
  readonly version: string;
  readonly kernel: string;
  readonly cpu: string;
  readonly cpus: number;
  /** Parameters of the loaded modules, like `kvm_intel.ept`. */
  readonly kvm: Readonly<Record<string, string>>;
}

const kvmParameters = {
  kvm: ['halt_poll_ns', 'tdp_mmu'],
  kvm_intel: ['ept', 'eptad', 'pml', 'enable_apicv', 'enable_ipiv', 'preemption_timer'],
  kvm_amd: ['npt', 'avic', 'vnmi'],
};

function parameterOf(module: string, name: string): [name: string, value: string][] {
  const value = readTrimmed(`/sys/module/${module}/parameters/${name}`);
  return value === null ? [] : [[`${module}.${name}`, value]];
}

export function thisPlatform(): Platform {
  const kvm = Object.entries(kvmParameters).flatMap(([module, names]) =>
    names.flatMap((name) => parameterOf(module, name)),
  );
  return {
    version,
    kernel: release(),
    cpu: cpus()[0]?.model ?? 'unknown',
    cpus: availableParallelism(),
    kvm: Object.fromEntries(kvm),
  };
}

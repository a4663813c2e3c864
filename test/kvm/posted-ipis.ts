import { existsSync, readFileSync } from 'node:fs';

/** Whether this host's CPUs deliver IPIs between vCPUs. No halted vCPU rests then. */
export function postsIpis(): boolean {
  return ['/sys/module/kvm_intel/parameters/enable_ipiv', '/sys/module/kvm_amd/parameters/avic'].some(
    (path) => existsSync(path) && /^[Y1]/.test(readFileSync(path, 'utf8')),
  );
}

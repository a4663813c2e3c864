/** CPU probes on this machine or on another one. */
import { probeCpu, probeOffer } from '../adapters/qemu/cpu-probe.js';
import { bounds } from '../lib/bounds.js';
import type { CpuOffer } from '../lib/cpu-models.js';
import type { CpuReport, CpuSpec } from '../lib/cpu.js';
import { needsNewerQemu } from '../lib/machine-types.js';
import type { HostSession } from './session.js';
import { sessionWith } from './sessions.js';

export interface CpuHost {
  readonly name: string;
  /** Errors: HOST_UNREACHABLE. */
  cpu(spec: CpuSpec): Promise<CpuReport>;
  /** Errors: HOST_UNREACHABLE, QEMU_FAILED. */
  offer(qemu: string | null): Promise<CpuOffer>;
}

export const thisCpuHost: CpuHost = { name: 'this host', cpu: probeCpu, offer: probeOffer };

export function cpuHostAt(ssh: string, name: string = ssh): CpuHost {
  const session = sessionWith(ssh);
  return {
    name,
    cpu: (spec) => cpuThere(session, spec),
    offer: (qemu) => session.request('cpu-offer', { qemu }, bounds.hostFactsMs),
  };
}

export function cpuThere(session: HostSession, spec: CpuSpec): Promise<CpuReport> {
  const { accelerator, cpuModel, qemu, domain } = spec;
  const params = { accelerator, cpuModel, qemu, ...(domain && { domain: { cpu: domain.cpu } }) };
  const machineType = domain?.machineType ?? '';
  const series = needsNewerQemu(machineType) && { machineType };
  return session.request('cpu', { ...params, ...series }, bounds.hostFactsMs);
}

/** CPU probes on this machine or on another one. A null answer comes from a release that has no probes. */
import { probeCpu, probeOffer } from '../adapters/qemu/cpu-probe.js';
import { bounds } from '../lib/bounds.js';
import type { CpuOffer } from '../lib/cpu-models.js';
import type { CpuReport, CpuSpec } from '../lib/cpu.js';
import { asFalconError } from '../lib/errors.js';
import { needsNewerQemu } from '../lib/machine-types.js';
import type { HostInput, HostMethod, HostResult } from './host-requests.js';
import { sessionWith } from './ssh.js';
import type { SshSession } from './ssh.js';

export interface CpuHost {
  readonly name: string;
  /** Errors: HOST_UNREACHABLE. */
  cpu(spec: CpuSpec): Promise<CpuReport | null>;
  /** Errors: HOST_UNREACHABLE, QEMU_FAILED. */
  offer(qemu: string | null): Promise<CpuOffer | null>;
}

export const thisCpuHost: CpuHost = { name: 'this host', cpu: probeCpu, offer: probeOffer };

export function cpuHostAt(ssh: string, name: string = ssh): CpuHost {
  const session = sessionWith(ssh);
  return {
    name,
    cpu: (spec) => cpuThere(session, spec),
    offer: (qemu) => ask(session, 'cpu-offer', { qemu }),
  };
}

export async function cpuThere(session: SshSession, spec: CpuSpec): Promise<CpuReport | null> {
  const { accelerator, cpuModel, qemu, domain } = spec;
  const params = { accelerator, cpuModel, qemu, ...(domain && { domain: { cpu: domain.cpu } }) };
  const machineType = domain?.machineType ?? '';
  const report = needsNewerQemu(machineType)
    ? await ask(session, 'cpu', { ...params, machineType }).catch((error: unknown) => {
        // A release before 0.3.0 has one QEMU, and refuses the field.
        if (asFalconError(error).code !== 'CONFIG_INVALID') throw error;
        return ask(session, 'cpu', params);
      })
    : await ask(session, 'cpu', params);
  if (report !== null || cpuModel?.includes(',') !== true) return report;
  return { problem: 'has an older Falcon, which accepts no features in vm.cpuModel' };
}

async function ask<Method extends HostMethod>(
  session: SshSession,
  method: Method,
  params: HostInput<Method>,
): Promise<HostResult<Method> | null> {
  try {
    return await session.request(method, params, bounds.hostFactsMs);
  } catch (error) {
    if (asFalconError(error).code === 'METHOD_UNKNOWN') return null;
    throw error;
  }
}

/** Chooses the CPU model of a new VM, and checks hosts against a VM's model. */
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import type { CpuHost } from '../../hosts/cpu-host.js';
import { bestModel } from '../../lib/cpu-models.js';
import { cpuMismatch, type CpuSpec, dependsOnHost, isVcpu, mismatchAmong, type Vcpu } from '../../lib/cpu.js';
import { withoutCpuFeatures } from '../../lib/domain.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import type { Output } from '../output.js';

export interface CpuWish extends CpuSpec {
  /** The model of an imported domain. Unlike `cpuModel`, it yields to what the hosts support. */
  readonly imported: string | null;
  /** Hosts that do not fit cause warnings instead of errors. */
  readonly unchecked: boolean;
}

/** Returns `vm.cpuModel`. Errors: CPU_UNSUPPORTED, CPU_MISMATCH, HOST_UNREACHABLE. */
export async function chooseCpu(
  wish: CpuWish,
  hosts: readonly CpuHost[],
  output: Pick<Output, 'out' | 'say'>,
): Promise<string | null> {
  const cpuModel = wish.cpuModel ?? (await defaultModel(wish, hosts, output));
  if (!dependsOnHost({ ...wish, cpuModel })) return null;
  const { problems, mismatch } = await tryModel({ ...wish, cpuModel }, hosts);
  if (!wish.unchecked) {
    // Without a model to object to, --accelerator kvm is taken at its word.
    if (problems !== null && wish.cpuModel !== null) throw new FalconError('CPU_UNSUPPORTED', problems);
    if (mismatch !== null) throw new FalconError('CPU_MISMATCH', `${mismatch}; choose other hosts`);
  }
  if (problems !== null) output.say(`CPU_UNSUPPORTED: ${problems}`);
  if (mismatch !== null) output.say(`CPU_MISMATCH: ${mismatch}`);
  if (cpuModel !== null) output.say(`CPU model: ${cpuModel}`);
  return cpuModel;
}

/** A domain's features belong to its model `imported`. The VM keeps both if all hosts can provide them. Errors: HOST_UNREACHABLE. */
export async function fitDomainCpu(
  vm: QemuVmConfig,
  imported: string | null,
  hosts: readonly CpuHost[],
  { out }: Pick<Output, 'out'>,
): Promise<QemuVmConfig> {
  if (vm.domain === undefined || vm.cpuModel !== null || imported === null) return vm;
  const { problems } = await tryModel({ ...vm, cpuModel: imported }, hosts);
  if (problems === null) return { ...vm, cpuModel: imported };
  out(`changed: the CPU becomes the default model (${problems})`);
  return { ...vm, domain: withoutCpuFeatures(vm.domain) };
}

async function defaultModel(
  wish: CpuWish,
  hosts: readonly CpuHost[],
  output: Pick<Output, 'out' | 'say'>,
): Promise<string | null> {
  const { imported, accelerator, qemu } = wish;
  if (accelerator === 'tcg') {
    if (imported !== null)
      output.out(`changed: CPU model ${imported} becomes the default (the VM is emulated)`);
    return null;
  }
  if (imported === null) return bestOf(hosts, qemu, output);
  const { problems } = await tryModel({ ...wish, cpuModel: imported }, hosts);
  if (problems === null) return imported;
  const best = await bestOf(hosts, qemu, output);
  // Nothing is gained by another model that does not run either.
  if ((await tryModel({ ...wish, cpuModel: best }, hosts)).problems !== null) return imported;
  output.out(`changed: CPU model ${imported} becomes the default (${problems})`);
  return best;
}

/** null: the hosts share no model, or one cannot list its models. Errors: HOST_UNREACHABLE. */
export async function bestOf(
  hosts: readonly CpuHost[],
  qemu: string | null,
  { say }: Pick<Output, 'say'>,
): Promise<string | null> {
  const offers = await Promise.all(
    hosts.map(async (host) => {
      try {
        return await host.offer(qemu);
      } catch (error) {
        const { code, detail } = asFalconError(error);
        if (code !== 'QEMU_FAILED') throw error;
        say(`${host.name} cannot list its CPU models, so the default is Nehalem: ${detail}`);
      }
      return { models: [], features: [] };
    }),
  );
  return bestModel(offers);
}

async function tryModel(
  spec: CpuSpec,
  hosts: readonly CpuHost[],
): Promise<{ readonly problems: string | null; readonly mismatch: string | null }> {
  const reports = await Promise.all(hosts.map(async (host) => [host.name, await host.cpu(spec)] as const));
  const problems: string[] = [];
  const vcpus = new Map<string, Vcpu>();
  for (const [name, report] of reports) {
    if (isVcpu(report)) vcpus.set(name, report);
    else problems.push(`${name} ${report.problem}`);
  }
  return { problems: problems.join('; ') || null, mismatch: mismatchAmong(vcpus) };
}

/**
 * Checks a host that a fleet considers for a VM. `guest`: the vCPU of the running guest; null: it is not known.
 * Errors: CPU_UNSUPPORTED, CPU_MISMATCH, HOST_UNREACHABLE.
 */
export async function requireCpu(host: CpuHost, spec: CpuSpec, guest: Vcpu | null): Promise<void> {
  const report = dependsOnHost(spec) ? await host.cpu(spec) : null;
  if (report === null) return;
  if ('problem' in report) throw new FalconError('CPU_UNSUPPORTED', `${host.name} ${report.problem}`);
  const why = guest === null ? null : cpuMismatch(guest, report);
  if (why !== null) throw new FalconError('CPU_MISMATCH', `${host.name} ${why}`);
}

/** What `falcon doctor` reports about the VM's CPU model. */
import { modelOf } from '../../adapters/qemu/qemu-arguments.js';
import type { VmConfig } from '../../api/config/vm-config.js';
import type { CpuHost } from '../../hosts/cpu-host.js';
import { isPassthrough } from '../../lib/cpu-models.js';
import {
  cpuMismatch,
  type CpuReport,
  dependsOnHost,
  isVcpu,
  mismatchAmong,
  type Vcpu,
} from '../../lib/cpu.js';
import { findingOf, type Finding, type Judged } from '../../lib/finding.js';

export class CpuFindings {
  private readonly vm: VmConfig;
  private readonly joined: Vcpu | null | undefined;
  private readonly vcpus = new Map<string, Vcpu>();

  /** `joined`: the hosts are to join a running VM, whose guest has that vCPU; null there: it is not known. */
  constructor(vm: VmConfig, joined?: Vcpu | null) {
    this.vm = vm;
    this.joined = joined;
  }

  /** Tries the VM's model on one host. Errors: HOST_UNREACHABLE. */
  async of(name: string, host: Pick<CpuHost, 'cpu'>): Promise<Finding[]> {
    const { vm, joined } = this;
    if (vm.kind !== 'qemu' || !dependsOnHost(vm)) return [];
    const report = await host.cpu(vm);
    const model = modelOf(vm);
    // Only a new VM may be made for hosts whose KVM does not work yet.
    const own = {
      ...findingOf('cpu', ...judge(model, report)),
      subject: model,
      canOverride: joined === undefined,
    };
    if (!isVcpu(report)) return [own];
    this.vcpus.set(name, report);
    const why = joined ? cpuMismatch(joined, report) : null;
    return why === null ? [own] : [own, findingOf('guest-cpu', 'bad', `${name} ${why}`, 'use another host')];
  }

  /** Compares the hosts that can run the model. */
  compared(): Finding[] {
    if (this.vcpus.size < 2) return [];
    const byName = [...this.vcpus].sort(([a], [b]) => a.localeCompare(b));
    const found = mismatchAmong(new Map(byName));
    if (found === null) return [findingOf('cpus', 'good', 'compatible')];
    const remedy = 'the VM cannot fail over between them: move one with falcon member replace';
    return [findingOf('cpus', 'bad', found, remedy)];
  }
}

function judge(model: string, report: CpuReport): Judged {
  if ('problem' in report) {
    const remedy = 'no guest can start here: use another host, or a vm.cpuModel that all hosts support';
    return ['bad', report.problem, remedy];
  }
  const { vendor, tscKhz, tscScaling } = report;
  const tsc = tscKhz === 0 ? '' : `, TSC ${tscKhz} kHz ${tscScaling ? 'with' : 'without'} scaling`;
  const found = `${model} (${vendor}${tsc})`;
  if (!isPassthrough(model)) return ['good', found];
  const remedy =
    'use a named vm.cpuModel: this one changes with the host and may expose nested virtualization';
  return ['warning', found, remedy];
}

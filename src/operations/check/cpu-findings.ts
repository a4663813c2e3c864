/** What `falcon doctor` reports about the VM's CPU model. */
import { modelOf } from '../../adapters/qemu/qemu-arguments.js';
import type { VmConfig } from '../../api/config/vm-config.js';
import type { CpuHost } from '../../hosts/cpu-host.js';
import { isPassthrough } from '../../lib/cpu-models.js';
import { dependsOnHost, isVcpu, mismatchAmong } from '../../lib/cpu.js';
import type { CpuReport, Vcpu } from '../../lib/cpu.js';
import type { Finding } from '../../lib/finding.js';

export class CpuFindings {
  private readonly vm: VmConfig;
  private readonly vcpus = new Map<string, Vcpu>();

  constructor(vm: VmConfig) {
    this.vm = vm;
  }

  /** Tries the VM's model on one host. Errors: HOST_UNREACHABLE. */
  async of(name: string, host: Pick<CpuHost, 'cpu'>): Promise<Finding[]> {
    const { vm } = this;
    if (vm.kind !== 'qemu' || !dependsOnHost(vm)) return [];
    const report = await host.cpu(vm);
    if (isVcpu(report)) this.vcpus.set(name, report);
    return [{ what: 'CPU', ...judge(modelOf(vm), report) }];
  }

  /** Compares the hosts that can run the model. */
  compared(): Finding[] {
    if (this.vcpus.size < 2) return [];
    const byName = [...this.vcpus].sort(([a], [b]) => a.localeCompare(b));
    const found = mismatchAmong(new Map(byName));
    if (found === null) return [{ what: 'CPUs', state: 'good', found: 'compatible', remedy: '' }];
    const remedy = 'the VM cannot fail over between them: move one with falcon member replace';
    return [{ what: 'CPUs', state: 'bad', found, remedy }];
  }
}

function judge(model: string, report: CpuReport | null): Omit<Finding, 'what'> {
  if (report === null)
    return { state: 'warning', found: `${model} was not tried`, remedy: 'upgrade Falcon on this host' };
  if ('problem' in report) {
    const remedy = 'no guest can start here: use another host, or a vm.cpuModel that all hosts support';
    return { state: 'bad', found: report.problem, remedy };
  }
  const { vendor, tscKhz, tscScaling } = report;
  const tsc = tscKhz === 0 ? '' : `, TSC ${tscKhz} kHz ${tscScaling ? 'with' : 'without'} scaling`;
  const found = `${model} (${vendor}${tsc})`;
  if (!isPassthrough(model)) return { state: 'good', found, remedy: '' };
  const remedy =
    'use a named vm.cpuModel: this one changes with the host and may expose nested virtualization';
  return { state: 'warning', found, remedy };
}

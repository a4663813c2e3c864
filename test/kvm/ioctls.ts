// Counts QEMU's calls of KVM, by its trace events.
import { readFileSync } from 'node:fs';

import type { QmpClient } from '../../src/adapters/qemu/qmp.js';

export interface Ioctls {
  /** The request numbers of those on the VM. */
  readonly vm: readonly number[];
  /** By vCPU; one without any is left out. */
  readonly vcpus: Readonly<Record<string, number>>;
}

export const KVM_GET_DIRTY_LOG = 0x4010ae42;

/** The trace goes to the file `log`, and slows QEMU down. */
export async function countIoctls(qmp: QmpClient, log: string, work: () => Promise<void>): Promise<Ioctls> {
  const trace = (enable: boolean): Promise<unknown> =>
    qmp.execute('trace-event-set-state', { name: 'kvm_v*_ioctl', enable });
  await qmp.execute('human-monitor-command', { 'command-line': `logfile ${log}` });
  const before = readFileSync(log, 'utf8').length;
  await trace(true);
  await work();
  await trace(false);
  const text = readFileSync(log, 'utf8').slice(before);
  const vcpus: Record<string, number> = {};
  for (const [, index = ''] of text.matchAll(/kvm_vcpu_ioctl cpu_index (\d+)/g))
    vcpus[index] = (vcpus[index] ?? 0) + 1;
  return { vm: [...text.matchAll(/kvm_vm_ioctl type (0x\w+)/g)].map(([, type]) => Number(type)), vcpus };
}

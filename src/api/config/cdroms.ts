/** The CD-ROM drives of a configuration, whose images change while the VM runs. */
import { type Drive, withImages } from '../../guest/media.js';
import type { Cdrom } from '../../lib/hardware.js';
import type { ClusterConfig } from './config.js';

export function cdromsOf({ vm }: ClusterConfig): readonly Cdrom[] {
  return vm.kind === 'qemu' ? (vm.hardware?.cdroms ?? []) : [];
}

export function withCdromImages(config: ClusterConfig, drives: readonly Drive[]): ClusterConfig {
  const { vm } = config;
  if (vm.kind !== 'qemu' || vm.hardware === undefined) return config;
  const hardware = { ...vm.hardware, cdroms: withImages(vm.hardware.cdroms, drives) };
  return { ...config, vm: { ...vm, hardware } };
}

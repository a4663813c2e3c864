/** The vCPU that a host gives a VM, and whether a guest that runs on one host can continue on another. */
import type { Settings } from './domain.js';

/** The part of a VM's configuration that decides its vCPU. */
export interface CpuSpec {
  readonly accelerator: 'kvm' | 'tcg';
  readonly cpuModel: string | null;
  /** Path of QEMU; null: the installed one. */
  readonly qemu: string | null;
  /** Of a VM that came from libvirt: its features beside the model. */
  readonly domain?: { readonly cpu: Settings; readonly machineType?: string } | undefined;
}

export interface Vcpu {
  /** KVM shows the host's vendor, whatever the model. */
  readonly vendor: string;
  /** By QEMU's names. */
  readonly features: readonly string[];
  /** 0 under emulation. */
  readonly tscKhz: number;
  /** The host can run a guest at a TSC frequency other than its own. */
  readonly tscScaling: boolean;
}

/** A `problem` continues a sentence that begins with the host's name. */
export type CpuReport = Vcpu | { readonly problem: string };

/** Hosts calibrate their TSC at each boot. QEMU and KVM accept this difference without scaling. */
const tscTolerancePpm = 250;

/** Why `host` cannot continue a guest that has the vCPU `guest`, worded like a `problem`; null: it can. */
export function cpuMismatch(guest: Vcpu, host: CpuReport): string | null {
  if ('problem' in host) return host.problem;
  if (host.vendor !== guest.vendor) return `has CPU vendor ${host.vendor}, and the guest has ${guest.vendor}`;
  const missing = guest.features.filter((feature) => !host.features.includes(feature));
  if (missing.length > 0) return `lacks the guest's CPU features ${missing.join(', ')}`;
  const toleranceKhz = Math.floor((host.tscKhz * tscTolerancePpm) / 1e6);
  if (host.tscScaling || Math.abs(host.tscKhz - guest.tscKhz) <= toleranceKhz) return null;
  return `has a TSC of ${host.tscKhz} kHz and no TSC scaling, and the guest has ${guest.tscKhz} kHz`;
}

/** A VM may boot on any of its hosts. Returns the first reason why it could not fail over then; null: there is none. */
export function mismatchAmong(hosts: ReadonlyMap<string, Vcpu>): string | null {
  for (const [source, guest] of hosts) {
    for (const [target, host] of hosts) {
      const why = cpuMismatch(guest, host);
      if (why !== null) return `after a boot on ${source}, ${target} ${why}`;
    }
  }
  return null;
}

/** The default emulated CPU is the same on every host and with every QEMU. */
export function dependsOnHost({ accelerator, cpuModel }: CpuSpec): boolean {
  return accelerator === 'kvm' || cpuModel !== null;
}

export function isVcpu(report: CpuReport | null): report is Vcpu {
  return report !== null && !('problem' in report);
}

export function isCpuReport(value: unknown): value is CpuReport {
  if (typeof value !== 'object' || value === null) return false;
  if ('problem' in value) return typeof value.problem === 'string';
  const { vendor, features, tscKhz, tscScaling } = value as Partial<Record<keyof Vcpu, unknown>>;
  return (
    typeof vendor === 'string' &&
    Array.isArray(features) &&
    features.every((feature) => typeof feature === 'string') &&
    Number.isSafeInteger(tscKhz) &&
    typeof tscScaling === 'boolean'
  );
}

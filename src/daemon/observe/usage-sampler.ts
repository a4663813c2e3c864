/** Samples the usage of the guest that is the VM. Status reads the last sample, and so never waits for QEMU or the agent. */
import { readCounters } from '../../adapters/qemu/guest-counters.js';
import type { QemuGuest } from '../../adapters/qemu/qemu.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import type { GuestUsage } from '../../lib/guest-usage.js';
import type { SideJob } from '../../lib/side-job.js';
import { monotonicMs } from '../../lib/time.js';

export interface UsagePorts {
  /** null: this replica runs no QEMU. */
  readonly qemu: Pick<QemuGuest, 'agent' | 'disks' | 'execute' | 'isHeld' | 'pid'> | null;
  /** This replica is the primary, and its guest is the VM. */
  isVm(): boolean;
  taps(): readonly string[];
}

export class UsageSampler {
  private readonly ports: UsagePorts;
  private last: { readonly pid: number; readonly at: number; readonly usage: GuestUsage } | null = null;
  private isSampling = false;

  constructor(ports: UsagePorts) {
    this.ports = ports;
  }

  /** null: the VM does not run here, or its QEMU has not responded lately. */
  get current(): GuestUsage | null {
    const { last, ports } = this;
    if (last === null || last.pid !== ports.qemu?.pid || !ports.isVm()) return null;
    return monotonicMs() - last.at < bounds.usageStaleMs ? last.usage : null;
  }

  start(job: SideJob): void {
    // A QEMU that hangs is the watchdog's concern, and no failure of this job.
    if (this.ports.qemu !== null) job.every(bounds.usageSampleMs, () => job.run(() => this.sample()));
  }

  private async sample(): Promise<void> {
    const { qemu } = this.ports;
    // No command may prolong the pause for a resync.
    if (this.isSampling || qemu?.pid == null || qemu.isHeld || !this.ports.isVm()) return;
    const { pid, agent } = qemu;
    agent?.refreshAddresses();
    this.isSampling = true;
    try {
      const disks = qemu.disks.flatMap(({ name, bus }) => (bus === 'tpm' ? [] : name));
      const execute = (command: string): Promise<unknown> => qemu.execute(command);
      const counters = await readCounters({ pid, disks, taps: this.ports.taps(), execute });
      const usage = { at: new Date().toISOString(), ...counters, addresses: agent?.addresses ?? null };
      this.last = { pid, at: monotonicMs(), usage };
    } catch (error) {
      // That QEMU has ended.
      if (!(error instanceof FalconError)) throw error;
    } finally {
      this.isSampling = false;
    }
  }
}

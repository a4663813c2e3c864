/**
 * Which members can continue this replica's guest. Each member reports its vCPU in its hello. One that cannot still
 * votes and stores the log: shutting it out could cost a running VM its majority.
 */
import { bounds } from '../../lib/bounds.js';
import { cpuMismatch, type CpuReport, isVcpu, type Vcpu } from '../../lib/cpu.js';

export interface CpuSource {
  probe(): Promise<CpuReport>;
  /** null: the guest has this host's TSC frequency. */
  loadedTscKhz(): number | null;
}

export interface MemberCpusPorts {
  warn(text: string): void;
  /** This host has become able to run the VM, which peers learn from a new hello. */
  recovered(): void;
}

export class MemberCpus {
  private readonly source: CpuSource | null;
  private readonly names: readonly string[];
  private readonly ports: MemberCpusPorts;
  private readonly peers = new Map<number, CpuReport | null>();
  /** The engine asks on every tick. */
  private readonly judged = new Map<number, { readonly tscKhz: number; readonly why: string | null }>();
  private report: CpuReport | null = null;
  private isStopped = false;

  /** `source` is null if this member has no vCPU that depends on its host. */
  constructor(source: CpuSource | null, names: readonly string[], ports: MemberCpusPorts) {
    this.source = source;
    this.names = names;
    this.ports = ports;
  }

  /** For the hello. */
  get own(): CpuReport | null {
    return this.report;
  }

  /** The vCPU of the guest here; null: it is not known. */
  get guest(): Vcpu | null {
    if (!isVcpu(this.report)) return null;
    return { ...this.report, tscKhz: this.source?.loadedTscKhz() ?? this.report.tscKhz };
  }

  /** Must finish before the first hello. A probe that fails is repeated: KVM's module may be loaded late. */
  async probe(retryMs: number = bounds.cpuProbeRetryMs): Promise<void> {
    if (this.source === null || this.isStopped) return;
    const first = this.report === null;
    const report = await this.source.probe();
    this.report = report;
    if ('problem' in report) {
      if (first) this.ports.warn(`CPU_UNSUPPORTED: this host ${report.problem}`);
      setTimeout(() => void this.probe(retryMs), retryMs).unref();
    } else if (!first) this.ports.recovered();
  }

  /** No probe is repeated from now on. */
  stop(): void {
    this.isStopped = true;
  }

  /** `report` is null for a witness. */
  met(peer: number, report: CpuReport | null): void {
    this.peers.set(peer, report);
    this.judged.delete(peer);
  }

  /** Why `peer` cannot continue the guest here; null: it can. */
  mismatch(peer: number): string | null {
    const host = this.peers.get(peer) ?? null;
    if (host === null || this.source === null) return null;
    const { guest } = this;
    if (guest === null) return `${this.names[peer]} cannot be compared: the primary's CPU probe has failed`;
    const known = this.judged.get(peer);
    if (known?.tscKhz === guest.tscKhz) return known.why;
    const reason = cpuMismatch(guest, host);
    const why = reason === null ? null : `${this.names[peer]} ${reason}`;
    if (why !== null) this.ports.warn(`CPU_MISMATCH: ${why}`);
    this.judged.set(peer, { tscKhz: guest.tscKhz, why });
    return why;
  }
}

/** The backend of the HTTP API: a monitor for each VM, also for those that appear while the server runs. */
import { monotonicMs } from '../lib/time.js';
import type { Backend } from './route.js';
import { VmMonitor } from './vm-monitor.js';
import type { VmIdentity } from './vm-view.js';

type Listed = Omit<VmIdentity, 'id'>;

export class Monitors implements Backend {
  readonly writable: boolean;
  readonly isoDirectories: readonly string[];
  private readonly list: () => readonly Listed[];
  private monitors = new Map<string, VmMonitor>();

  constructor(list: () => readonly Listed[], { writable, isoDirectories }: Omit<Backend, 'vms'>) {
    this.list = list;
    this.writable = writable;
    this.isoDirectories = isoDirectories;
  }

  vms(): ReadonlyMap<string, VmMonitor> {
    return this.monitors;
  }

  close(): void {
    for (const monitor of this.monitors.values()) monitor.console.close();
  }

  async poll(): Promise<void> {
    const monitors = new Map<string, VmMonitor>();
    for (const vm of this.list()) {
      // A copy of a cluster directory has the same cluster name.
      let id = vm.cluster;
      for (let copy = 2; monitors.has(id); copy++) id = `${vm.cluster}-${copy}`;
      const known = this.monitors.get(id);
      const isSame = known?.identity.directory === vm.directory;
      monitors.set(id, isSame ? known : new VmMonitor({ id, ...vm }, monotonicMs));
    }
    this.monitors = monitors;
    await Promise.all([...monitors.values()].map((monitor) => monitor.poll()));
  }
}

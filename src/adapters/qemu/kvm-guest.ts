/** A guest under KVM keeps the TSC frequency of the host that booted it: checkpoints carry it from host to host. */
import { tscKhzOf } from './cpu-probe.js';
import { QemuGuest } from './qemu.js';

export class KvmGuest extends QemuGuest {
  private loaded: { readonly pid: number | null; readonly tscKhz: number } | null = null;

  /** null: the guest has loaded no checkpoint, so it has this host's frequency. */
  get loadedTscKhz(): number | null {
    return this.loaded?.pid === this.pid ? this.loaded.tscKhz : null;
  }

  override async loadState(path: string): Promise<{ readonly bytes: number }> {
    const result = await super.loadState(path);
    if (this.loadedTscKhz === null) {
      const { pid } = this;
      const tscKhz = await tscKhzOf({ execute: (command, args) => this.execute(command, args) });
      this.loaded = { pid, tscKhz };
    }
    return result;
  }
}

/** Finds the files and block devices of a Proxmox VE VM's volumes on this host. */
import { existsSync } from 'node:fs';
import { extname, resolve } from 'node:path';

import { imageFormats } from '../lib/file-kinds.js';
import { says } from '../lib/processes.js';
import type { DiskOverrides } from './libvirt-disks.js';
import type { FindVolume } from './proxmox.js';
import { peekImage } from './qemu-image.js';

export class ProxmoxVolumes {
  private readonly overrides: DiskOverrides;
  /** As `VG/LV`. */
  private readonly activated: string[] = [];

  constructor(overrides: DiskOverrides) {
    this.overrides = overrides;
  }

  readonly find: FindVolume = (key, volume, declared) => {
    const override = this.overrides.get(key);
    const isManaged = override === undefined && /^\w[\w.-]*:/.test(volume);
    const path =
      override === undefined ? (isManaged ? says('pvesm', 'path', volume) : volume) : resolve(override);
    if (path?.startsWith('/') !== true) return null;
    if (isManaged && !existsSync(path)) this.activate(path);
    if (override === undefined && !existsSync(path)) return null;
    // As in Proxmox VE, the name decides. A guest can write any header to a raw disk.
    const named = (override === undefined ? declared : undefined) ?? extname(path).slice(1);
    const format = imageFormats.find((one) => one === named) ?? 'raw';
    // A linked clone has its template's disk as a backing file.
    const companions = isManaged ? (peekImage(path, format)?.companions ?? []) : [];
    return { path, label: path, format, companions };
  };

  /** Leaves the logical volumes as it found them. On shared storage no two hosts may have one active. */
  release(): void {
    for (const volume of this.activated.splice(0)) says('lvchange', '--activate', 'n', volume);
  }

  [Symbol.dispose](): void {
    this.release();
  }

  /** Proxmox VE deactivates a stopped VM's logical volumes. A template's are also marked to be skipped. */
  private activate(path: string): void {
    const volume = /^\/dev\/(\w[\w.+-]*\/\w[\w.+-]*)$/.exec(path)?.[1];
    if (
      volume !== undefined &&
      says('lvchange', '--activate', 'y', '--ignoreactivationskip', volume) !== null
    )
      this.activated.push(volume);
  }
}

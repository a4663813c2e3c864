/** The files of a replica that its domain will use. Those that Falcon has made, and will remove, get second names; the user's own stay where they are. */
import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';

import type { DiskImage } from '../../adapters/libvirt/domain-xml.js';
import type { NodeConfig } from '../../api/config/config.js';
import { type ClusterPlace, disksFolder } from '../../api/directory/cluster.js';
import type { Release } from '../../state/handover-schema.js';

export class DomainFiles {
  readonly links: Release['links'][number][] = [];
  readonly blanks: NonNullable<Release['blanks']>[number][] = [];
  /** All that the domain may name. */
  readonly paths: string[] = [];
  private readonly place: ClusterPlace;
  private readonly node: NodeConfig;
  private readonly images: string;

  constructor(place: ClusterPlace, node: NodeConfig, images: string) {
    this.place = place;
    this.node = node;
    this.images = images;
  }

  reach(from: string, name: string, access: { readonly isPublic?: true } = {}): DiskImage {
    const isDevice = statSync(from).isBlockDevice();
    const path = this.pathOf(from, name);
    if (path !== from && !this.paths.includes(path)) this.links.push({ from, to: path, ...access });
    this.paths.push(path);
    return { path, isDevice };
  }

  /** For a disk whose image the replica would make at `from` before its next boot. */
  reachNew(from: string, name: string, bytes: number): DiskImage {
    if (existsSync(from)) return this.reach(from, name);
    const path = this.pathOf(from, name);
    this.blanks.push({ path, bytes });
    this.paths.push(path);
    return { path, isDevice: false };
  }

  private pathOf(file: string, name: string): string {
    const folder = this.linkFolderOf(file);
    return folder === null ? file : join(folder, `${this.place.config.cluster}-${name}`);
  }

  /** A hard link must be on its file's own file system. null: the file is the user's. */
  private linkFolderOf(file: string): string | null {
    const { place, node } = this;
    if (node.storage !== undefined && file.startsWith(`${disksFolder(place, node)}/`)) return node.storage;
    return file.startsWith(`${place.directory}/`) ? this.images : null;
  }
}

/** The files of a replica that its domain will use. Those inside the cluster's directory get second names; the user's own stay where they are. */
import { statSync } from 'node:fs';
import { join } from 'node:path';

import type { DiskImage } from '../../adapters/libvirt/domain-xml.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import type { Release } from './handover.js';

export class DomainFiles {
  readonly links: Release['links'][number][] = [];
  /** All that the domain may name. */
  readonly paths: string[] = [];
  private readonly place: ClusterPlace;
  private readonly images: string;

  constructor(place: ClusterPlace, images: string) {
    this.place = place;
    this.images = images;
  }

  reach(from: string, name: string, access: { readonly isPublic?: true } = {}): DiskImage {
    const isDevice = statSync(from).isBlockDevice();
    const isInside = from.startsWith(`${this.place.directory}/`);
    const path = isInside ? join(this.images, `${this.place.config.cluster}-${name}`) : from;
    if (isInside && !this.paths.includes(path)) this.links.push({ from, to: path, ...access });
    this.paths.push(path);
    return { path, isDevice };
  }
}

/** The ISO images that the page may insert. A request chooses among these, and so cannot give a guest any other file of the host. */
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';

import { bounds } from '../lib/bounds.js';

/** Where libvirt and Proxmox VE keep them. */
export const isoDirectories = [
  '/var/lib/libvirt/images',
  '/var/lib/libvirt/boot',
  '/var/lib/vz/template/iso',
];

/** The paths of regular files; a link is left out. So is a directory that cannot be read. */
export async function listIsoImages(directories: readonly string[]): Promise<string[]> {
  const listings = directories.map(async (directory) => {
    const entries = await readdir(directory, { withFileTypes: true }).catch(() => []);
    const images = entries.filter((entry) => entry.isFile() && /\.iso$/i.test(entry.name));
    return images.map(({ name }) => join(directory, name)).sort();
  });
  return (await Promise.all(listings)).flat().slice(0, bounds.uiIsoImagesKept);
}

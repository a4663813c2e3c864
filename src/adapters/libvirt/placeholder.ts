/**
 * The definition that a domain has while its VM is in Falcon. Its disks are a file that does not exist, whose name is the reason.
 * So `virsh start` refuses, and the stale images cannot boot, whatever becomes of Falcon on this host.
 */
import { falconCommand } from '../../lib/shell.js';
import { attributeOf, childrenOf, DomainXml } from './domain-xml.js';

export interface Placeholder {
  /** The cluster's directory. */
  readonly directory: string;
  /** As the domain had it. */
  readonly autostart: boolean;
  /** The directory of its first disk, or empty; null: an earlier release has not noted it. */
  readonly images: string | null;
  /** The SHA-256 digest of the XML that Falcon has stored; null: an earlier release has not noted it. */
  readonly digest: string | null;
  /** Those that `falcon protect` has given its NICs on this host; none: not noted. */
  readonly bridges: readonly string[];
  /** The definition to go back to; null: Falcon has the VM, and the domain's own disks are stale. */
  readonly original: string | null;
  /** That definition once Falcon has the VM. An earlier release has noted neither this nor the next. */
  readonly kept?: string | null;
  /** The disks that are copied, as a list for people. */
  readonly copied?: string | null;
}

export const placeholderTag = 'falcon:vm';
const [tag, namespace] = [placeholderTag, 'urn:falcon:libvirt:1'];

function titleOf(cluster: string): string {
  return `Protected by Falcon as ${cluster}`;
}

/** Whether it is a placeholder's title, or the path of one of its disks. */
export function isPlaceholderText(text: string): boolean {
  return text.replace(/^\//, '').startsWith(titleOf(''));
}

/** By its disks, since an operator may edit the title. */
export function standsFor(placeholder: DomainXml, cluster: string): boolean {
  return placeholder.disks.some((disk) =>
    attributeOf(disk, 'source', 'file')?.startsWith(`/${titleOf(cluster)};`),
  );
}

/** `cluster`: null until Falcon has the VM. */
export function placeholderXml(definition: string, placeholder: Placeholder, cluster: string | null): string {
  const { directory, autostart, images, digest, bridges, original, kept = null, copied = null } = placeholder;
  const xml = new DomainXml(definition);
  const title = cluster === null ? 'Being moved into Falcon' : titleOf(cluster);
  const remedy =
    cluster === null ? 'run falcon protect again' : `to run it here: ${falconCommand('unprotect', cluster)}`;
  xml.put(xml.root, ['title', {}, title]);
  const metadata = childrenOf(xml.root, 'metadata')[0] ?? xml.append(xml.root, ['metadata']);
  const attributes = {
    'xmlns:falcon': namespace,
    directory,
    images,
    digest,
    copied,
    kept: kept && Buffer.from(kept).toString('base64'),
    bridges: bridges.join() || null,
    autostart: autostart ? 'yes' : 'no',
  };
  xml.put(metadata, [tag, attributes, Buffer.from(original ?? '').toString('base64')]);
  for (const disk of xml.disks) xml.setImage(disk, { path: `/${title}; ${remedy}`, isDevice: false });
  return xml.toString();
}

/** null: it is an ordinary definition. */
export function readPlaceholder(definition: string): Placeholder | null {
  const [metadata] = childrenOf(new DomainXml(definition).root, 'metadata');
  const [own] = childrenOf(metadata, tag);
  if (metadata === undefined || own === undefined) return null;
  return {
    directory: attributeOf(metadata, tag, 'directory') ?? '',
    autostart: attributeOf(metadata, tag, 'autostart') === 'yes',
    images: attributeOf(metadata, tag, 'images'),
    digest: attributeOf(metadata, tag, 'digest'),
    bridges: attributeOf(metadata, tag, 'bridges')?.split(',') ?? [],
    copied: attributeOf(metadata, tag, 'copied'),
    kept: Buffer.from(attributeOf(metadata, tag, 'kept') ?? '', 'base64').toString() || null,
    original: Buffer.from(own.textContent ?? '', 'base64').toString() || null,
  };
}

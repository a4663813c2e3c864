/**
 * Whether another host has changed the domain that `falcon unprotect` defines. Members change a replica's configuration, and the
 * restricted key delivers its files. So if `falcon protect` has recorded the domain on this host, the operator reviews any other.
 */
import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { DomainXml, portOf } from '../../adapters/libvirt/domain-xml.js';
import type { Placeholder } from '../../adapters/libvirt/placeholder.js';
import { mediaDirectory } from '../../api/directory/cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { whyNotPrivate } from '../../lib/private.js';

const reviewDigits = 32;

export interface Sources {
  /** The replica's copy of the domain; null: the domain is derived from the configuration. */
  readonly stored: string | null;
  /** The configuration has changed its memory, vCPUs, disks or NICs. */
  readonly reshaped?: boolean;
  /** From this host's libvirt. */
  readonly placeholder: Placeholder | null;
  /** Those that are taken from the configuration. */
  readonly bridges: readonly string[];
}

/** null: nothing, or this host has no record. */
export function changedPart({
  stored,
  reshaped = false,
  placeholder,
  bridges,
}: Sources): 'hardware' | 'bridges' | null {
  if (placeholder === null || placeholder.digest === null) return null;
  if (stored === null || reshaped || !wasAdoptedHere(stored, placeholder)) return 'hardware';
  const known =
    placeholder.bridges.length > 0
      ? placeholder.bridges
      : new DomainXml(stored).devices('interface').map(portOf);
  return bridges.length === 0 || isDeepStrictEqual(bridges, known) ? null : 'bridges';
}

/** An earlier release has noted no digest, but has named a file in the operator's directory after it. */
export function wasAdoptedHere(stored: string, { digest, directory }: Placeholder): boolean {
  if (digest !== null) return digest === sha256(stored);
  return isOperatorDirectory(directory) && existsSync(join(mediaDirectory(directory), sha256(stored)));
}

/** The value of `--accept` for this definition. */
export function reviewDigest(xml: string): string {
  return sha256(xml).slice(0, reviewDigits);
}

/** Such a directory receives no files from other hosts. */
function isOperatorDirectory(directory: string): boolean {
  return dirname(directory) !== hostedClusters && whyNotPrivate(directory) === null;
}

function sha256(text: string): string {
  return createHash('sha256').update(text).digest('hex');
}

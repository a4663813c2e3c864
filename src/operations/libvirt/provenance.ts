/**
 * Whether another host could have chosen a part of the domain that `falcon unprotect` defines. Members change a replica's
 * configuration, and the restricted key delivers its files. So the domain must match what `falcon protect` has recorded on this
 * host, or the operator must review it.
 */
import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { attributeOf, DomainXml } from '../../adapters/libvirt/domain-xml.js';
import type { Placeholder } from '../../adapters/libvirt/placeholder.js';
import { mediaDirectory } from '../../api/cluster.js';
import type { ClusterPlace } from '../../api/lifecycle.js';
import { hostedClusters } from '../../hosts/unit.js';
import { whyNotPrivate } from '../../lib/private.js';

const reviewDigits = 32;

export interface Sources {
  /** As the replica has it. */
  readonly place: ClusterPlace;
  /** The replica's copy of the domain; null: the domain is derived from the configuration. */
  readonly stored: string | null;
  /** From this host's libvirt. */
  readonly placeholder: Placeholder | null;
  /** Those that are taken from the configuration. */
  readonly bridges: readonly string[];
}

/** What another host could have chosen; null: nothing. */
export function unverifiedPart({
  place,
  stored,
  placeholder,
  bridges,
}: Sources): 'hardware' | 'bridges' | null {
  if (stored === null) return hasNoOtherHosts(place) ? null : 'hardware';
  if (placeholder === null || !wasAdoptedHere(stored, placeholder)) return 'hardware';
  const known =
    placeholder.bridges.length > 0
      ? placeholder.bridges
      : new DomainXml(stored).devices('interface').map((nic) => attributeOf(nic, 'source', 'bridge'));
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

/** All members are network namespaces of this machine. */
function hasNoOtherHosts({ directory, config }: ClusterPlace): boolean {
  return (
    isOperatorDirectory(directory) && config.nodes.every(({ netns, ssh }) => netns !== null && ssh === null)
  );
}

/** Such a directory receives no files from other hosts. */
function isOperatorDirectory(directory: string): boolean {
  return dirname(directory) !== hostedClusters && whyNotPrivate(directory) === null;
}

function sha256(text: string): string {
  return createHash('sha256').update(text).digest('hex');
}

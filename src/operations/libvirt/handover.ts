/**
 * The record of a guest's move between libvirt and this host's replica. While it exists, the replica boots nothing
 * (src/adapters/qemu/incoming.ts). A command that finds one continues or undoes what an earlier one began.
 */
import { existsSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { type Lock, takeLock } from '../../adapters/lock.js';
import { type ClusterPlace, nodePaths } from '../../api/directory/cluster.js';
import type { NodeConfig } from '../../api/config/config.js';
import { isRecord } from '../../api/schema.js';
import { hostedClusters } from '../../hosts/unit.js';
import { FalconError } from '../../lib/errors.js';
import { readRecord, replaceFile, syncDirectory } from '../../lib/forced-file.js';
import { makePrivate } from '../../lib/private.js';
import { quoted } from '../../lib/shell.js';

export interface Release {
  /** `releasing`: the guest may still continue under Falcon. `withdrawn`: it may have done so, and a domain's memory is stale. `released`: it never will. */
  readonly step: 'releasing' | 'withdrawn' | 'released';
  readonly uuid: string;
  readonly xml: string;
  /** The definition for its next boot, if that differs. */
  readonly next?: string;
  /** A definition from before `falcon protect` that cannot be used, and the file to keep it in. */
  readonly original?: { readonly xml: string; readonly path: string };
  readonly autostart: boolean;
  /** The empty images to make for disks that were pending. */
  readonly blanks?: readonly { readonly path: string; readonly bytes: number }[];
  /** Second names of the replica's files, where libvirt can reach them. It gives its QEMU all but the firmware, which is public. */
  readonly links: readonly { readonly from: string; readonly to: string; readonly isPublic?: true }[];
}

/** `adopting`: the domain's own disks are the newest. Removing this record hands the VM to Falcon. */
export type Handover = { readonly step: 'adopting' } | Release;

/** The cluster as the replica of a node on this machine has it. */
export function replicaPlace(place: ClusterPlace, { name, ssh }: NodeConfig): ClusterPlace {
  const delivered = ssh !== null && !existsSync(nodePaths(place.directory, name).directory);
  return delivered ? { ...place, directory: join(hostedClusters, place.config.cluster) } : place;
}

function pathOf(place: ClusterPlace, node: NodeConfig): string {
  return nodePaths(replicaPlace(place, node).directory, node.name).handover;
}

/** Errors: CONFIG_UNREADABLE. */
export function readHandover(place: ClusterPlace, node: NodeConfig): Handover | null {
  return readRecord(pathOf(place, node), (value): value is Handover => isRecord(value) && 'step' in value);
}

export function writeHandover(place: ClusterPlace, node: NodeConfig, handover: Handover): void {
  replaceFile(pathOf(place, node), `${JSON.stringify(handover)}\n`);
}

export function removeHandover(place: ClusterPlace, node: NodeConfig): void {
  rmSync(pathOf(place, node));
  syncDirectory(dirname(pathOf(place, node)));
}

/** Outside the replica's directory, which another host has delivered and the daemon can write. */
function approvalOf({ config }: ClusterPlace): string {
  return join(hostedClusters, `.${config.cluster}.unprotect`);
}

/** Notes that this host's operator has planned the release. Must precede its record. */
export function approveRelease(place: ClusterPlace, release: Release): void {
  makePrivate(hostedClusters);
  replaceFile(approvalOf(place), `${JSON.stringify(release)}\n`);
}

/** Must follow the removal of the record. */
export function removeApproval(place: ClusterPlace): void {
  rmSync(approvalOf(place), { force: true });
}

/** Errors: MIGRATION_REFUSED, CONFIG_UNREADABLE. */
export function requireApproved(place: ClusterPlace, node: NodeConfig, release: Release): void {
  const [record, approval] = [pathOf(place, node), approvalOf(place)];
  const approved = readRecord(approval, isRecord);
  if (approved !== null && isDeepStrictEqual({ ...approved, step: release.step }, release)) return;
  throw new FalconError(
    'MIGRATION_REFUSED',
    `${record} may come from another host. If an earlier release of falcon unprotect was interrupted here, ` +
      `check its xml and links, and run: install -D -m 600 ${quoted(record)} ${quoted(approval)}`,
  );
}

/** One command at a time moves a domain. Errors: ALREADY_RUNNING, USAGE. */
export function lockDomain(uuid: string): Lock {
  if (process.geteuid?.() !== 0) throw new FalconError('USAGE', 'moving a VM needs root');
  const lock = takeLock(`/run/falcon-domain-${uuid}.lock`);
  if (lock === null) throw new FalconError('ALREADY_RUNNING', 'another falcon command is moving this VM');
  return lock;
}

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
import type { Handover, Release } from '../../state/handover-schema.js';
import { nodeFile, readState, writeState } from '../../state/node-files.js';

/** The cluster as the replica of a node on this machine has it. */
export function replicaPlace(place: ClusterPlace, { name, ssh }: NodeConfig): ClusterPlace {
  const delivered = ssh !== null && !existsSync(nodePaths(place.directory, name).directory);
  return delivered ? { ...place, directory: join(hostedClusters, place.config.cluster) } : place;
}

function directoryOf(place: ClusterPlace, node: NodeConfig): string {
  return nodePaths(replicaPlace(place, node).directory, node.name).directory;
}

function pathOf(place: ClusterPlace, node: NodeConfig): string {
  return nodeFile(directoryOf(place, node), 'handover');
}

/** Errors: CONFIG_UNREADABLE. */
export function readHandover(place: ClusterPlace, node: NodeConfig): Handover | null {
  return readState(directoryOf(place, node), 'handover');
}

export function writeHandover(place: ClusterPlace, node: NodeConfig, handover: Handover): void {
  writeState(directoryOf(place, node), 'handover', handover);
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

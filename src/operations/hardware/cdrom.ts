/** Inserting and ejecting CD-ROM images while the VM runs. */
import { cdromsOf, withCdromImages } from '../../api/config/cdroms.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { loadConfig, writeConfig } from '../../api/directory/cluster.js';
import type { Drive } from '../../guest/media.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { answered } from '../replicas.js';
import {
  dropImages,
  type IsoImage,
  isOperatorCopy,
  keepImage,
  readIso,
  withImageOnHosts,
} from './medium-files.js';
import { findParticipants, untilApplied } from './running-machine.js';

export interface DriveChoice {
  /** null: the VM's only drive. */
  readonly drive: string | null;
}

export interface MediumChanged {
  readonly drive: string;
  readonly changed: readonly string[];
  /** Unreachable members. Those with a guest do not protect the VM until they have an inserted image. */
  readonly absent: readonly string[];
}

/** It may be repeated, to copy the image to a host that lacks it. Errors: IMAGE_UNUSABLE, those of `change`. */
export async function insertMedium(
  directory: string,
  { drive, iso }: DriveChoice & { readonly iso: string },
  output: Output,
): Promise<MediumChanged> {
  const cluster = await openWhereItIs(directory, output);
  return change(cluster, drive, await readIso(cluster.config, iso, 'insert', output), output);
}

/** Errors: those of `change`. */
export async function ejectMedium(
  directory: string,
  { drive }: DriveChoice,
  output: Output,
): Promise<MediumChanged> {
  return change(await openWhereItIs(directory, output), drive, null, output);
}

/** Errors: USAGE, CHANGE_REFUSED, CHANGE_INCOMPLETE, MEDIA_INVALID, LEADERSHIP_LOST, HOST_UNREACHABLE, DAEMON_UNREACHABLE. */
async function change(
  cluster: OpenCluster,
  named: string | null,
  iso: IsoImage | null,
  output: Output,
): Promise<MediumChanged> {
  const { primary, present, absent } = await findParticipants(cluster);
  const drive = { name: chooseDrive(primary, named), image: iso?.image ?? null };
  const medium = iso && { image: iso.image, label: iso.label };
  const commit = (): Promise<unknown> =>
    cluster
      .host(primary.node)
      .ask('change-medium', { drive: drive.name, medium }, { timeoutMs: boundsOf(cluster).adminSyncMs });
  if (iso === null) await commit();
  else await withImageOnHosts(cluster, { iso, nodes: present }, commit, output);
  const lacking = (rows: readonly StatusRow[]): string[] =>
    answered(rows)
      .filter(({ node, machine }) => present.includes(node) && machine !== undefined)
      .filter(({ machine }) => machine?.cdroms.find(({ name }) => name === drive.name)?.image !== drive.image)
      .map(({ node }) => node);
  if (isOperatorCopy(cluster)) await followDrive(cluster, drive, iso);
  const rows = await untilApplied(cluster, 'the change', lacking, output);
  const changed = answered(rows)
    .map(({ node }) => node)
    .filter((node) => present.includes(node));
  return {
    drive: drive.name,
    changed,
    absent: [...absent, ...present.filter((node) => !changed.includes(node))],
  };
}

/** Errors: USAGE, CHANGE_REFUSED. */
function chooseDrive({ machine }: ReplicaStatus, named: string | null): string {
  const names = (machine?.cdroms ?? []).map(({ name }) => name);
  if (names.length === 0)
    throw new FalconError(
      'CHANGE_REFUSED',
      'the VM has no CD-ROM drive; falcon rescue boots an image without one',
    );
  const name = named ?? (names.length === 1 ? names[0] : undefined);
  if (name === undefined || !names.includes(name))
    throw new FalconError('USAGE', `--drive must be one of: ${names.join(', ')}`);
  return name;
}

/** A new member gets its media from this directory. */
async function followDrive(cluster: OpenCluster, drive: Drive, iso: IsoImage | null): Promise<void> {
  if (iso !== null) await keepImage(cluster, iso);
  const before = loadConfig(cluster.directory);
  const config = withCdromImages(before, [drive]);
  writeConfig(cluster.directory, config);
  dropImages(
    { ...cluster, config },
    cdromsOf(before).flatMap(({ image }) => image ?? []),
  );
}

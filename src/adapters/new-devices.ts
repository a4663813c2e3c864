/**
 * Whether this host can take a new disk or NIC. The rehearsal reports the objections. The daemon enforces them when it
 * accepts the device, since the host may have changed after the rehearsal.
 */
import { accessSync, constants, existsSync, ftruncateSync, rmSync, statfsSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { bounds } from '../lib/bounds.js';
import { whyNoPort } from '../lib/bridge-port.js';
import { type DiskPlace, mebibyte } from '../lib/disks.js';
import { FalconError, messageOf } from '../lib/errors.js';
import type { NewDevices } from '../lib/hardware.js';
import { openFile } from '../lib/open-file.js';
import { bridgesHere } from './host/bridge.js';
import { beginsEmpty, sizeOf } from './disks/disk-files.js';
import { whyNotCreated } from './disks/missing-image.js';

/** `node`: for messages. Changes nothing. Errors: CHANGE_REFUSED. */
export function requireNewDevices(node: string, { disks, bridges, taps }: NewDevices): void {
  const objection = [
    ...disks.map(diskObjection),
    ...bridges.map((bridge) =>
      whyNoPort(bridgesHere(), bridge) === null ? null : `there is no bridge ${bridge}`,
    ),
    ...taps.map(tapObjection),
  ].find((one) => one !== null);
  if (objection !== undefined) throw new FalconError('CHANGE_REFUSED', `${node}: ${objection}`);
}

export function tapObjection(tap: string): string | null {
  return existsSync(`/sys/class/net/${tap}`) ? null : `there is no tap ${tap}; create it first`;
}

/** The initial sync overwrites a new disk, so it must hold nothing. */
export function diskObjection(place: DiskPlace): string | null {
  const { path, beside, bytes } = place;
  try {
    if (!existsSync(path)) {
      const why = whyNotCreated(place, false);
      if (why === null && dirname(path) !== dirname(beside)) accessSync(dirname(path), constants.W_OK);
      return why === null ? sizeObjection(place) : `${path} is missing: ${why}`;
    }
    accessSync(path, constants.R_OK | constants.W_OK);
    const found = statSync(path);
    if (!found.isBlockDevice())
      return found.isFile() && found.size === 0
        ? sizeObjection(place)
        : `${path} exists, and is not an empty file`;
    if (sizeOf(path) < bytes) return `${path} has ${sizeOf(path)} bytes, and the disk would have ${bytes}`;
    return beginsEmpty(path) ? null : `${path} holds data; zero its first MiB if it may be overwritten`;
  } catch (error) {
    return messageOf(error);
  }
}

/** Tries a sparse file of that size, because a replica does not start without its images. Errors: those of the file system. */
export function sizeObjection({ path, bytes }: DiskPlace): string | null {
  let directory = dirname(path);
  while (!existsSync(directory)) directory = dirname(directory);
  const { bavail, bsize } = statfsSync(directory);
  if (bavail * bsize < bounds.volumeReserveBytes) return `${directory} is full`;
  const trial = join(directory, `.falcon-trial-${process.pid}`);
  using file = openFile(trial, 'wx', 0o600);
  try {
    rmSync(trial);
    ftruncateSync(file.fd, bytes);
    return null;
  } catch (error) {
    return `${directory} cannot hold a file of ${bytes / mebibyte} MiB: ${messageOf(error)}`;
  }
}

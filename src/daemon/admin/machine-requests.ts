/** The requests that change the machine of the running VM: its CD-ROM images, and hot-plugged devices. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { freeBytes } from '../../adapters/host-facts.js';
import type { AdminParams, AdminResult } from '../../api/admin/admin-requests.js';
import type { MachineStatus } from '../../api/admin/machine-status.js';
import { mediaDirectory } from '../../api/directory/cluster.js';
import { whyNotHotPluggable } from '../../api/directory/hot-plug.js';
import { qemuVmOf, shapeOf, withShape } from '../../api/directory/vm-shape.js';
import type { Media } from '../../guest/media.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { formatBytes } from '../../lib/units.js';
import type { Parts } from '../parts.js';
import { demandDone } from '../state/cluster-record.js';
import { removeUnusedImages } from '../state/media-files.js';

/** undefined: this member has no virtual hardware. */
export function machineStatus({ engine, vm }: Parts): MachineStatus | undefined {
  if (vm.qemu === undefined) return undefined;
  const { machine, media, hotPlug } = engine.vm.admin;
  const { drives, rescue, nextRescue } = media.current;
  const plugging = engine.vm.record.current.shape?.hotPlug?.isComplete === false;
  const labelOf = (image: string | null): string | null =>
    drives.find((one) => one.image === image)?.label ?? null;
  return {
    cdroms: machine.state.drives.map(({ name, image }) => ({ name, image, label: labelOf(image) })),
    rescue: nextRescue ? { ...nextRescue, state: 'pending' } : rescue && { ...rescue, state: 'booted' },
    plugging,
    failure:
      machine.failure ?? hotPlug.failure ?? (plugging ? engine.vm.admin.status.adoptionObstacle : null),
  };
}

/** Errors: CHANGE_REFUSED. */
export async function checkMedium(
  { stored, vm, engine }: Parts,
  { image, bytes }: AdminParams<'check-medium'>,
): Promise<AdminResult<'check-medium'>> {
  const { directory } = stored.cluster;
  const exists = existsSync(join(mediaDirectory(directory), image));
  const isIntact = (): Promise<boolean> | undefined =>
    vm.qemu?.devices.verifyImage(image).then(
      () => true,
      () => false,
    );
  if (exists && ((await isIntact()) ?? true)) {
    engine.vm.admin.machine.retry();
    return { present: true };
  }
  // The log is on the same file system, and must not find it full.
  const free = Math.max(0, freeBytes(directory) - 2 * bounds.volumeReserveBytes);
  if (free < bytes)
    throw new FalconError(
      'CHANGE_REFUSED',
      `${stored.node.name} has room for ${formatBytes(free)} in ${directory}, and the image has ${formatBytes(bytes)}`,
    );
  return { present: false };
}

export async function releaseMedium(
  { stored, engine }: Parts,
  { image }: AdminParams<'release-medium'>,
): Promise<object> {
  await removeUnusedImages({ ...stored.cluster, config: stored.running.current }, engine.vm.record.current, [
    image,
  ]);
  return {};
}

/** Errors: USAGE, MEDIA_INVALID, those of `viewToChangeIn` and `demandDone`. */
export async function changeMedium(
  parts: Parts,
  { drive, medium }: AdminParams<'change-medium'>,
): Promise<object> {
  const { media } = parts.engine.vm.admin;
  if (medium !== null) await parts.vm.qemu?.devices.verifyImage(medium.image);
  const view = viewToChangeIn(parts);
  if (drive !== null && !media.current.drives.some(({ name }) => name === drive))
    throw new FalconError('USAGE', `the VM has no CD-ROM drive ${drive}`);
  const content = medium ?? { image: null, label: null };
  const edit = ({ drives }: Media): Partial<Media> =>
    drive === null
      ? { nextRescue: medium }
      : { drives: drives.map((one) => (one.name === drive ? { name: drive, ...content } : one)) };
  demandDone(await media.change(edit, view), 'CHANGE_REFUSED');
  return {};
}

/** Errors: CHANGE_REFUSED, CONFIG_INVALID, HOST_RESTRICTED, those of `viewToChangeIn` and `demandDone`. */
export async function hotPlug(
  parts: Parts,
  { step, shape, next, base }: AdminParams<'hot-plug'>,
): Promise<object> {
  const { engine, shapes, stored } = parts;
  const { admin } = engine.vm;
  const place = { ...stored.cluster, config: stored.running.current };
  const config = withShape(place, shape);
  const refuse = (why: string): never => {
    throw new FalconError('CHANGE_REFUSED', why);
  };
  if (shapeOf(config).id !== shape.id) refuse(`it does not fit the devices that ${stored.node.name} has`);
  const why = whyNotHotPluggable(qemuVmOf(place.config), qemuVmOf(config));
  if (why !== null) refuse(why);
  if (admin.machine.state.rescue !== null) refuse('the VM runs from a rescue image');
  shapes.requireHost(shape);
  if (step === 'check') return {};
  const view = viewToChangeIn(parts);
  if (base !== (admin.shape.pending ?? shapeOf(place.config)).id)
    refuse('another change came first; run the command again');
  demandDone(await admin.shape.hotPlug({ current: shape, next }, view), 'CHANGE_REFUSED');
  return {};
}

/** Errors: USAGE, QMP_FAILED. */
export async function probeDevice(
  { vm, shaped }: Parts,
  { device }: AdminParams<'probe-device'>,
): Promise<AdminResult<'probe-device'>> {
  const { disks, moreCards } = qemuVmOf(shaped.config);
  const known = [...disks.map((_disk, at) => `disk${at}`), ...moreCards.map((_card, at) => `nic${at + 1}`)];
  if (!known.includes(device)) throw new FalconError('USAGE', `the VM has no ${device}`);
  return { used: (await vm.qemu?.devices.isUsed(device)) ?? null };
}

/** Errors: NOT_PRIMARY. */
function viewToChangeIn({ engine, vm }: Parts): number {
  if (engine.role !== 'primary' || vm.qemu === undefined)
    throw new FalconError('NOT_PRIMARY', 'this node is not the primary of a VM');
  return engine.core.status.view;
}

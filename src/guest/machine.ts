/**
 * What can change in the machine of a running guest, and how members compare their machines. A checkpoint
 * carries none of it, so two guests exchange checkpoints only while their machines are equal.
 */
import { crc32c } from '../wire/crc32c.js';
import type { Drive } from './media.js';
import type { DiskSize } from './record.js';

export interface MachineState {
  readonly disks: readonly DiskSize[];
  readonly drives: readonly Drive[];
  /** The image in the extra drive that the guest has booted from; null: it has no such drive. */
  readonly rescue: string | null;
  /** Disks and NICs of the replica that its guest has yet to get. */
  readonly unplugged: readonly string[];
}

export type MachineStep =
  | { readonly type: 'grow'; readonly disk: DiskSize }
  | { readonly type: 'medium'; readonly drive: Drive }
  | { readonly type: 'plug' };

/** The steps from one machine to another. No step changes the rescue drive, which lasts for a boot. */
export function stepsBetween(from: MachineState, to: MachineState): MachineStep[] {
  return [
    ...(from.unplugged.length > to.unplugged.length ? [{ type: 'plug' } as const] : []),
    ...to.disks
      .filter(({ sizeMiB }, at) => sizeMiB !== from.disks[at]?.sizeMiB)
      .map((disk) => ({ type: 'grow', disk }) as const),
    ...to.drives
      .filter(({ image }, at) => image !== from.drives[at]?.image)
      .map((drive) => ({ type: 'medium', drive }) as const),
  ];
}

/** What members report of their machine; never 0. `fixed` describes the parts that cannot change. */
export function machineDigest(fixed: string, { disks, drives, rescue, unplugged }: MachineState): number {
  const sizes = disks.map(({ name, sizeMiB }) => [name, sizeMiB]);
  return checksumOf(JSON.stringify([fixed, sizes, drives.map(({ image }) => image), rescue, unplugged])) || 1;
}

/** As many as an offer has room for. */
const descriptionMaxChars = 200;

/**
 * The machine's description in a resync offer. `hasChanged`: the cluster record has had media or a hot-plug,
 * so no member runs a release that would expect the description without them.
 */
export function describeMachine(fixed: string, state: MachineState, hasChanged: boolean): string {
  const sizes = state.disks.map(({ name, sizeMiB }) => `, ${name} ${sizeMiB} MiB`).join('');
  const text = `${fixed}${sizes}${hasChanged ? `, devices ${machineDigest(fixed, state)}` : ''}`;
  if (text.length <= descriptionMaxChars) return text;
  const end = `... ${checksumOf(text)}`;
  return `${text.slice(0, descriptionMaxChars - end.length)}${end}`;
}

function checksumOf(text: string): number {
  return crc32c(new TextEncoder().encode(text));
}

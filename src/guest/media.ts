/** The part of the cluster record (record.ts) that records which images the VM's CD-ROM drives hold. */
import type { View } from '../wire/viewstamp.js';

export interface Drive {
  readonly name: string;
  /** The SHA-256 of its image, which is that file's name on every host; null: the drive is empty. */
  readonly image: string | null;
}

export interface LabelledDrive extends Drive {
  /** The name of the file that the operator has inserted; null: unknown. */
  readonly label: string | null;
}

export interface RescueImage {
  readonly image: string;
  readonly label: string;
}

export interface Media {
  readonly drives: readonly LabelledDrive[];
  /** The present boot is from this image, in an extra drive. */
  readonly rescue: RescueImage | null;
  /** The next boot will be. */
  readonly nextRescue: RescueImage | null;
}

export interface MediaOrder extends Media {
  /** Of two orders, the later view wins, then the higher `count`, then the higher `edits`. */
  readonly view: View;
  readonly count: number;
  /** How often the drives have been edited in the configuration since the log carried this order. */
  readonly edits: number;
}

export function laterMedia(
  known: MediaOrder | undefined,
  other: MediaOrder | undefined,
): MediaOrder | undefined {
  if (known === undefined || other === undefined) return known ?? other;
  const lead = other.view - known.view || other.count - known.count || other.edits - known.edits;
  return lead > 0 ? other : known;
}

/** Gives each of `drives` the image that it has in `wanted`, if it is listed there. */
export function withImages<T extends Drive>(drives: readonly T[], wanted: readonly Drive[]): T[] {
  return drives.map((drive) => {
    const { image } = wanted.find(({ name }) => name === drive.name) ?? drive;
    return image === drive.image ? drive : { ...drive, image };
  });
}

/** The media of a VM with the `configured` drives, of which `order` may know fewer or more. */
export function mediaWith(order: MediaOrder | undefined, configured: readonly Drive[]): Media {
  return {
    drives: configured.map(
      ({ name, image }) => order?.drives.find((one) => one.name === name) ?? { name, image, label: null },
    ),
    rescue: order?.rescue ?? null,
    nextRescue: order?.nextRescue ?? null,
  };
}

/**
 * Returns the order that a starting member goes by. A member writes an order into its configuration before it
 * stores it. So a configuration with other images is the newer of the two, and supersedes the order.
 */
export function mediaAtStart(stored: MediaOrder, configured: readonly Drive[]): MediaOrder {
  const drives = withImages(stored.drives, configured).map((drive, at) =>
    drive === stored.drives[at] ? drive : { ...drive, label: null },
  );
  const isEdited = drives.some((drive, at) => drive !== stored.drives[at]);
  return isEdited ? { ...stored, drives, edits: stored.edits + 1 } : stored;
}

export function imagesOf({ drives, rescue, nextRescue }: Media): string[] {
  return [...drives, rescue, nextRescue].flatMap((one) => one?.image ?? []);
}

/** The disks of a VM, as the parts of Falcon name them to each other. */

/** In bytes; sizes of disks are multiples of it. */
export const mebibyte = 1024 * 1024;

/** In a node's directory. */
export const uefiVariablesName = 'uefi-variables.fd';

/** What a disk is to the guest: a device of its own, or one of a SCSI or AHCI controller. */
export const diskBuses = ['virtio-blk', 'virtio-scsi', 'sata'] as const;

/** A disk of the guest, as this host has it. */
export interface DiskPlace {
  /** QEMU's name of it, the same on all hosts. */
  readonly name: string;
  /** A raw image, or a block device. */
  readonly path: string;
  /** A staging file for a resync's data, until all of it has arrived. */
  readonly beside: string;
  readonly bytes: number;
  /** `tpm`: it holds the state of the guest's TPM. */
  readonly bus: (typeof diskBuses)[number] | 'tpm';
  /** The serial number that the guest sees. Absent: its name. */
  readonly serial?: string | undefined;
  /** The directory that has the folder of `beside`, if that is not the node's. It may be unmounted. */
  readonly storage?: string;
}

export function isTpm({ bus }: { readonly bus: string }): boolean {
  return bus === 'tpm';
}

/**
 * What a member's disk images hold: nothing yet, a mixture of two states, one state, or another state than
 * the cluster recorded.
 */
export const diskContents = ['empty', 'partial', 'whole', 'outdated'] as const;
export type DiskContent = (typeof diskContents)[number];

/**
 * The permanent state of a TPM 2.0, in swtpm's files and on the VM's disk with the bus `tpm`. That disk has two slots, each with the
 * blob that swtpm hands to a migration. native/qemu/migration/falcon-tpm.c has the same layout.
 */
import { crc32 } from 'node:zlib';

import { mebibyte } from './disks.js';
import { FalconError } from './errors.js';

/** The entry of `vm.disks` that gives a VM a TPM. */
export const tpmDisk = { name: 'tpm', sizeMiB: 1, bus: 'tpm' } as const;

const slot = { bytes: mebibyte / 2, magic: 'FTPM', checksumAt: 4, sequenceAt: 8, lengthAt: 12, stateAt: 16 };

/** swtpm's header is big-endian, and tagged values follow it. A migration wraps those of the file in one more. */
const blob = { version: 2, flagsAt: 4, lengthAt: 6, valuesAt: 10, wrappedAt: 16 };
const migration = { flag: 4, tag: 4 };

/** swtpm's format for a single file or a block device is little-endian. Its first entry is the permanent state. */
const linear = { magic: 'nilmptws', offsetAt: 12, lengthAt: 16, headerBytes: 192 };

/** Where libvirt keeps the state of a domain's TPM. */
export function libvirtTpmFile(uuid: string): string {
  return `/var/lib/libvirt/swtpm/${uuid}/tpm2/tpm2-00.permall`;
}

/** `stored`: swtpm's `tpm2-00.permall`, or its single file. Errors: IMAGE_UNUSABLE. */
export function tpmDiskOf(stored: Buffer, label: string): Buffer {
  // A file that was read as a disk is padded.
  const padded = withoutContainer(stored);
  const bytes = padded.length > blob.valuesAt ? padded.readUInt32BE(blob.lengthAt) : 0;
  const file = padded.subarray(0, bytes);
  const fits = bytes > blob.valuesAt && bytes < slot.bytes - slot.stateAt - blob.wrappedAt;
  const isState = fits && file.length === bytes && file[0] === blob.version;
  if (!isState) throw new FalconError('IMAGE_UNUSABLE', `${label} holds no TPM state of swtpm`);
  if (file.readUInt16BE(blob.flagsAt) !== 0) throw new FalconError('IMAGE_UNUSABLE', `${label} is encrypted`);
  const wrapper = Buffer.alloc(blob.wrappedAt - blob.valuesAt);
  wrapper.writeUInt16BE(migration.tag);
  wrapper.writeUInt32BE(file.length - blob.valuesAt, 2);
  const state = withHeader(file, migration.flag, [wrapper, file.subarray(blob.valuesAt)]);
  const one = Buffer.alloc(slot.bytes);
  one.write(slot.magic);
  one.writeUInt32LE(1, slot.sequenceAt);
  one.writeUInt32LE(state.length, slot.lengthAt);
  state.copy(one, slot.stateAt);
  one.writeUInt32LE(checksumOf(one), slot.checksumAt);
  return Buffer.concat([one, one]);
}

/** The content of swtpm's `tpm2-00.permall`. Errors: IMAGE_UNUSABLE. */
export function swtpmFileOf(disk: Buffer, label: string): Buffer {
  const [newest] = [0, slot.bytes]
    .map((at) => disk.subarray(at, at + slot.bytes))
    .filter((one) => one.length === slot.bytes && one.readUInt32LE(slot.checksumAt) === checksumOf(one))
    .sort((a, b) => b.readUInt32LE(slot.sequenceAt) - a.readUInt32LE(slot.sequenceAt));
  const state = newest?.subarray(slot.stateAt, slot.stateAt + newest.readUInt32LE(slot.lengthAt));
  if (state === undefined || state.length <= blob.wrappedAt)
    throw new FalconError('IMAGE_UNUSABLE', `${label} holds no TPM state`);
  return withHeader(state, 0, [state.subarray(blob.wrappedAt)]);
}

function withoutContainer(stored: Buffer): Buffer {
  if (stored.length < linear.headerBytes || stored.indexOf(linear.magic) !== 0) return stored;
  const offset = stored.readUInt32LE(linear.offsetAt);
  return stored.subarray(offset, offset + stored.readUInt32LE(linear.lengthAt));
}

function withHeader(model: Buffer, flags: number, values: readonly Buffer[]): Buffer {
  const result = Buffer.concat([model.subarray(0, blob.valuesAt), ...values]);
  result.writeUInt16BE(flags, blob.flagsAt);
  result.writeUInt32BE(result.length, blob.lengthAt);
  return result;
}

function checksumOf(one: Buffer): number {
  return crc32(one.subarray(slot.sequenceAt, slot.stateAt + one.readUInt32LE(slot.lengthAt)));
}

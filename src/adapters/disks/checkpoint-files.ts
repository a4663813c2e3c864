/** Reads disk extents out of a dirty log. Carries the disks' history behind a device state: msgpack, then its length. */
import { appendFileSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';

import { pack, unpack } from 'msgpackr';

import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { replaceFile } from '../../lib/forced-file.js';
import type { CheckpointFiles } from '../../ports/disk-notes.js';
import { isDiskHistory } from '../../wire/disk-history.js';

/** Guest bytes that one byte of a dirty log stands for. */
const bytesPerLogByte = 8 * bounds.guestPageBytes;
const logBytesPerExtent = mebibyte / bytesPerLogByte;
const lengthBytes = 4;

export const checkpointFiles: CheckpointFiles = {
  dirtyExtents(path, ramBytes, diskBytes) {
    const log = readFileSync(path).subarray(ramBytes / bytesPerLogByte);
    if (log.length * bytesPerLogByte !== diskBytes)
      throw new FalconError('GUEST_STATE_INVALID', 'the dirty log does not cover the disks');
    const words = new DataView(log.buffer, log.byteOffset, log.length);
    const extents = new Set<number>();
    for (let at = 0; at < log.length; at += 4)
      if (words.getUint32(at) !== 0) extents.add(Math.floor(at / logBytesPerExtent));
    return [...extents];
  },

  attach(path, history) {
    const body = pack(history);
    const length = Buffer.alloc(lengthBytes);
    length.writeUInt32LE(body.length);
    appendFileSync(path, Buffer.concat([body, length]));
  },

  create(path, history, firmware) {
    writeFileSync(path, firmware === undefined ? '' : readFileSync(firmware), { mode: 0o600 });
    this.attach(path, history);
  },

  installFirmware(path, firmware) {
    const variables = readFileSync(path);
    if (variables.length > 0) replaceFile(firmware, variables);
  },

  detach(path) {
    const file = readFileSync(path);
    const end = file.length - lengthBytes;
    const start = end < 0 ? -1 : end - file.readUInt32LE(end);
    const history: unknown = start < 0 ? null : unpack(file.subarray(start, end));
    if (!isDiskHistory(history))
      throw new FalconError('GUEST_STATE_INVALID', 'the checkpoint has no history of its disks');
    truncateSync(path, start);
    return history;
  },
};

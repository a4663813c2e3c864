/**
 * Reads disk extents out of a dirty log. Appends the disks' history to a device state: msgpack, then its
 * length.
 */
import { appendFileSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';

import { pack, unpack } from 'msgpackr';

import { FalconError } from '../../lib/errors.js';
import { replaceFileAsync } from '../../lib/forced-file.js';
import type { CheckpointFiles } from '../../ports/disk-notes.js';
import { isDiskHistory } from '../../wire/disk-history.js';
import { dirtyExtentsOf } from './dirty-log.js';

const lengthBytes = 4;

export const checkpointFiles: CheckpointFiles = {
  dirtyExtents: (path, ramBytes, diskBytes) => dirtyExtentsOf(readFileSync(path), ramBytes, diskBytes),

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

  async installFirmware(path, firmware) {
    const variables = readFileSync(path);
    if (variables.length > 0) await replaceFileAsync(firmware, variables);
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

/** This member's files of stored digests. A scrub still compares the members without them, so no error ends it. */
import { messageOf } from '../../lib/errors.js';
import { recordBytes } from './digests.js';
import { locate, type ScrubPorts } from './ports.js';

interface Place {
  readonly sizes: readonly number[];
  readonly first: number;
}

export async function readRecords(
  { files, disks }: ScrubPorts,
  { sizes, first, count }: Place & { readonly count: number },
): Promise<Uint8Array<ArrayBuffer>> {
  const { disk, at } = locate(disks(), sizes, first);
  const bytes = count * recordBytes;
  return new Uint8Array(
    await files.readDigests(disk, at * recordBytes, bytes).catch(() => new Uint8Array(bytes)),
  );
}

/** Records of zeros leave the stored ones as they are. */
export async function storeRecords(
  ports: ScrubPorts,
  { sizes, first, records }: Place & { readonly records: Uint8Array },
): Promise<void> {
  try {
    const merged = await readRecords(ports, { sizes, first, count: records.length / recordBytes });
    for (let at = 0; at < records.length; at += recordBytes) {
      const record = records.subarray(at, at + recordBytes);
      if (record.some((byte) => byte !== 0)) merged.set(record, at);
    }
    const { disk, at } = locate(ports.disks(), sizes, first);
    await ports.files.writeDigests(disk, at * recordBytes, merged);
  } catch (error) {
    // Once for each pass.
    if (first === 0) ports.warn(`the scrub cannot store its digests: ${messageOf(error)}`);
  }
}

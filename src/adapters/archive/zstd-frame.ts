/** Decompresses one zstd frame (RFC 8878) that other data follows, as in a qcow2 image. */
import { zstdDecompressSync } from 'node:zlib';

const [magicBytes, blockHeaderBytes, checksumBytes] = [4, 3, 4];
const descriptorFlags = { singleSegment: 0x20, checksum: 0x04 } as const;
const runLengthBlock = 1;

/** Throws unless `bytes` begin with a frame that holds exactly `contentBytes`. */
export function decompressFrame(bytes: Buffer, contentBytes: number): Buffer {
  // Node.js would continue with the next frame, of which a sector holds only the start.
  const content = zstdDecompressSync(bytes.subarray(0, frameLength(bytes)), {
    maxOutputLength: contentBytes,
    chunkSize: contentBytes + 1,
  });
  if (content.length !== contentBytes) throw new Error(`it holds ${content.length} bytes`);
  return content;
}

function frameLength(bytes: Buffer): number {
  const descriptor = bytes.readUInt8(magicBytes);
  const isSingleSegment = (descriptor & descriptorFlags.singleSegment) !== 0;
  const windowBytes = Number(!isSingleSegment);
  const dictionaryBytes = [0, 1, 2, 4][descriptor & 3]!;
  const sizeBytes = [Number(isSingleSegment), 2, 4, 8][descriptor >> 6]!;
  let end = magicBytes + 1 + windowBytes + dictionaryBytes + sizeBytes;
  for (let isLast = false; !isLast;) {
    const header = bytes.readUIntLE(end, blockHeaderBytes);
    isLast = (header & 1) !== 0;
    end += blockHeaderBytes + (((header >> 1) & 3) === runLengthBlock ? 1 : header >> 3);
  }
  return end + ((descriptor & descriptorFlags.checksum) === 0 ? 0 : checksumBytes);
}

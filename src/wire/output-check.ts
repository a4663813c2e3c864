/**
 * Output checks, laid out as in native/vm/flows/checks/output_check.h: the payload of an `output-check`
 * entry, the checks that the primary's data plane requests, and a replica's verdicts. Little-endian.
 */

export const checkHeaderBytes = 8;
export const checkItemBytes = 88;
export const verdictRecordBytes = 64;
export const checkVersion = 1;
export const maxCheckItems = 128;
export const maxTailBytes = 512;

/** Indexed by code. `late`: another verdict may follow. `skipped`: the output could not be compared. */
export const verdictNames = ['agree', 'late', 'diverged', 'skipped'] as const;
export type Verdict = (typeof verdictNames)[number];

/** Why a replica lost a flow before it was compared, indexed by code. */
const causeNames = [
  '',
  'no answer to the SYN',
  'more input than can be held',
  'reset by this guest',
] as const;

export interface CheckItem {
  /** `10.77.1.1:40000`, and the connection's first sequence number. */
  readonly client: string;
  readonly clientIss: number;
  /** The application: a port of the guest. */
  readonly port: number;
  /** Bytes of output that are compared. */
  readonly position: number;
  /** The connection's output ended there. */
  readonly final: boolean;
  readonly hash: string;
}

export interface OutputCheck {
  /** The member whose hashes these are. */
  readonly proposer: number;
  readonly items: readonly CheckItem[];
}

/** null: malformed. */
export function decodeCheck(payload: Uint8Array): OutputCheck | null {
  if (payload.length < checkHeaderBytes) return null;
  const view = new DataView(payload.buffer, payload.byteOffset, payload.byteLength);
  const count = view.getUint16(2, true);
  if (view.getUint16(0, true) !== checkVersion || count > maxCheckItems) return null;
  if (payload.length !== checkHeaderBytes + count * checkItemBytes) return null;
  const items: CheckItem[] = [];
  for (let at = checkHeaderBytes; at < payload.length; at += checkItemBytes) {
    const position = Number(view.getBigUint64(at + 40, true));
    if (!Number.isSafeInteger(position)) return null;
    items.push({
      client: `${addressText(payload.subarray(at, at + 16))}:${view.getUint16(at + 32, true)}`,
      clientIss: view.getUint32(at + 36, true),
      port: view.getUint16(at + 34, true),
      position,
      final: payload[at + 48] !== 0,
      hash: hex(payload.subarray(at + 56, at + 88)),
    });
  }
  return { proposer: view.getUint16(4, true), items };
}

export interface VerdictRecord {
  readonly op: number;
  readonly index: number;
  readonly verdict: Verdict;
  /** This guest's output position, and the position up to which the output has matched. */
  readonly position: number;
  readonly agreed: number;
  /** Why this replica lost the flow; empty: it did not. */
  readonly cause: string;
  /** Diverged: this replica's hash at the item's position, or at its own if that is less. */
  readonly hash: string;
  /** Diverged: the bytes before that position. */
  readonly tail: Uint8Array;
}

/** Decodes the data plane's `verdicts` event. It comes from this process, so truncation throws RangeError. */
export function decodeVerdicts(bytes: Uint8Array): VerdictRecord[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const records: VerdictRecord[] = [];
  for (let at = 0; at < bytes.length;) {
    const tailBytes = view.getUint16(at + 28, true);
    const end = at + verdictRecordBytes + tailBytes;
    if (end > bytes.length) throw new RangeError('a verdict that is cut short');
    records.push({
      op: Number(view.getBigUint64(at, true)),
      position: Number(view.getBigUint64(at + 8, true)),
      agreed: Number(view.getBigUint64(at + 16, true)),
      index: view.getUint16(at + 24, true),
      verdict: verdictNames[view.getUint8(at + 26)] ?? 'skipped',
      cause: causeNames[view.getUint8(at + 27)] ?? '',
      hash: hex(bytes.subarray(at + 32, at + 64)),
      tail: bytes.slice(at + verdictRecordBytes, end),
    });
    at = end;
  }
  return records;
}

/** Decodes a `check-due` event: the payload to propose, and the output bytes before each position. */
export function decodeDue(bytes: Uint8Array): { payload: Uint8Array; tails: Uint8Array[] } {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const length = view.getUint32(0, true);
  const payload = bytes.slice(4, 4 + length);
  const tails: Uint8Array[] = [];
  for (let at = 4 + length; at < bytes.length;) {
    const tailBytes = view.getUint16(at, true);
    tails.push(bytes.slice(at + 2, at + 2 + tailBytes));
    at += 2 + tailBytes;
  }
  return { payload, tails };
}

export function hex(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
}

function addressText(bytes: Uint8Array): string {
  const mapped = bytes.subarray(0, 10).every((byte) => byte === 0) && bytes[10] === 255 && bytes[11] === 255;
  if (mapped) return bytes.subarray(12).join('.');
  const groups = Array.from({ length: 8 }, (_, i) =>
    (((bytes[2 * i] ?? 0) << 8) | (bytes[2 * i + 1] ?? 0)).toString(16),
  );
  return `[${groups.join(':')}]`;
}

/**
 * Output counters for one port of the guest (0: all ports without their own row). Status reports them
 * unchanged.
 */
export interface OutputApplication {
  readonly port: number;
  /** Connections whose output ended, and those that a reset aborted. */
  readonly flowsEnded: number;
  readonly flowsCut: number;
  readonly bytes: number;
  readonly datagrams: number;
  readonly datagramBytes: number;
  /** Verdicts of this replica. A check that was late may agree or diverge afterwards. */
  readonly agreed: number;
  readonly late: number;
  readonly diverged: number;
  readonly skipped: number;
  /** Connections that were evicted before their end was checked. */
  readonly unchecked: number;
  /**
   * An order-independent digest of all ended connections. It is equal on replicas with equal output, unless
   * all backups were passive meanwhile.
   */
  readonly summary: string;
}

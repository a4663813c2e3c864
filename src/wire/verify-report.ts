/**
 * The result of comparing two guests, as the data plane encodes it (VerifyReport in
 * native/plane/transfer/verify.h).
 */
import { assert } from '../lib/assert.js';

export interface VerifyReport {
  /** Pages that are non-empty on either side, and how many of them differ. */
  readonly pages: number;
  readonly differing: number;
  /** The numbers of the first differing pages. */
  readonly firstPages: readonly number[];
  /** Connections on either side, and how many exist on one side only or differ in position. */
  readonly flows: number;
  readonly flowsDiffering: number;
  /** Frames that the guest has not taken from its ring. */
  readonly framesWaiting: { readonly source: number; readonly target: number };
  /** The built-in service; null: there is none. */
  readonly service: 'equal' | 'different' | null;
  readonly targetStoodNs: number;
  /** The saved device states. */
  readonly devices: { readonly source: Uint8Array; readonly target: Uint8Array };
}

const headNumbers = 11;

export function decodeVerifyReport(bytes: Uint8Array): VerifyReport {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const number = (index: number): number => Number(view.getBigUint64(8 * index, true));
  assert(bytes.length >= 8 * headNumbers, 'a report has its numbers');
  const [pages, differing, listed, flows, flowsDiffering, here, there, service, targetStoodNs] = Array.from(
    { length: headNumbers - 2 },
    (_unused, index) => number(index),
  ) as [...[number, number, number, number, number, number, number, number, number]];
  const [ownBytes, theirBytes] = [number(headNumbers - 2), number(headNumbers - 1)];
  const devicesAt = 8 * (headNumbers + listed);
  assert(bytes.length === devicesAt + ownBytes + theirBytes, 'a report is as long as it says');
  return {
    pages,
    differing,
    firstPages: Array.from({ length: listed }, (_unused, index) => number(headNumbers + index)),
    flows,
    flowsDiffering,
    framesWaiting: { source: here, target: there },
    service: service === 0 ? null : service === 1 ? 'equal' : 'different',
    targetStoodNs,
    devices: {
      source: bytes.subarray(devicesAt, devicesAt + ownBytes),
      target: bytes.subarray(devicesAt + ownBytes),
    },
  };
}

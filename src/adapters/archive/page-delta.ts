/**
 * The difference between two versions of a range, for a slow link. The side that has the old version sends a digest of each page, and
 * gets back the pages that differ, compressed. The last page of a range may be short.
 */
import { createHash } from 'node:crypto';
import { promisify } from 'node:util';
import { brotliCompress, brotliDecompress, constants } from 'node:zlib';

import { FalconError, messageOf } from '../../lib/errors.js';
import type { Range } from './archive-filter.js';

/** These are part of the protocol. A digest is the beginning of the page's SHA-256. */
export const pageBytes = 4096;
const digestBytes = 16;

const zeroPage = Buffer.alloc(pageBytes);
/** It compresses to almost nothing, so holes cost little. */
const zeroDigest = Buffer.alloc(digestBytes);
/** Several hundred MiB/s, so that a fast link loses nothing by it. */
const quality = 1;

export interface Piece extends Range {
  /** null: zeros. */
  readonly data: Buffer | null;
}

function pagesOf(bytes: Buffer): Buffer[] {
  return Array.from({ length: Math.ceil(bytes.length / pageBytes) }, (_, index) =>
    bytes.subarray(index * pageBytes, (index + 1) * pageBytes),
  );
}

function isZero(page: Buffer): boolean {
  return page.equals(zeroPage.subarray(0, page.length));
}

function digestOf(page: Buffer): Buffer {
  return isZero(page) ? zeroDigest : createHash('sha256').update(page).digest().subarray(0, digestBytes);
}

export function pageDigests(bytes: Buffer): Buffer {
  return Buffer.concat(pagesOf(bytes).map(digestOf));
}

export function compress(bytes: Buffer): Promise<Buffer> {
  return promisify(brotliCompress)(bytes, { params: { [constants.BROTLI_PARAM_QUALITY]: quality } });
}

/** Errors: BACKUP_FAILED. */
export function decompress(bytes: Buffer, maxBytes: number): Promise<Buffer> {
  return promisify(brotliDecompress)(bytes, { maxOutputLength: maxBytes }).catch((error: unknown) => {
    throw damaged(messageOf(error));
  });
}

/** A byte for each page, which is 1 if the page follows. `digests`: of the old version; empty: it is unknown. */
export function encodeDelta(bytes: Buffer, digests: Buffer): Promise<Buffer> {
  const pages = pagesOf(bytes);
  const differs = pages.map((page, index) => {
    const known = digests.subarray(index * digestBytes, (index + 1) * digestBytes);
    return known.length === 0 || !digestOf(page).equals(known);
  });
  const flags = Buffer.from(differs.map(Number));
  return compress(Buffer.concat([flags, ...pages.filter((_page, index) => differs[index])]));
}

/** The parts of `range` that differ from the old version, in ascending order. Errors: BACKUP_FAILED. */
export async function decodeDelta(delta: Buffer, range: Range): Promise<Piece[]> {
  const count = Math.ceil(range.length / pageBytes);
  const body = await decompress(delta, count + range.length);
  let at = count;
  const pages = Array.from({ length: count }, (_, index) => {
    if (body[index] === 0) return null;
    const length = Math.min(pageBytes, range.length - index * pageBytes);
    return body.subarray(at, (at += length));
  });
  if (at !== body.length) throw damaged('its pages do not match its list');
  return joined(range.start, pages);
}

/** The parts of `bytes`, which begin at `start`, that differ from `old`. null: all of them. */
export function differingPieces(start: number, bytes: Buffer, old: Buffer | null): Piece[] {
  const pages = pagesOf(bytes).map((page, index) =>
    old?.subarray(index * pageBytes, index * pageBytes + page.length).equals(page) === true ? null : page,
  );
  return joined(start, pages);
}

/** Joins neighbouring pages of data, and of zeros. Pages that are null are left out. */
function joined(start: number, pages: readonly (Buffer | null)[]): Piece[] {
  const kinds = pages.map((page) => (page === null ? 'absent' : isZero(page) ? 'zeros' : 'data'));
  const pieces: Piece[] = [];
  for (let first = 0, end = 1; first < kinds.length; first = end++) {
    while (kinds[end] === kinds[first]) end++;
    if (kinds[first] === 'absent') continue;
    const data = Buffer.concat(pages.slice(first, end).filter((page) => page !== null));
    const isData = kinds[first] === 'data';
    pieces.push({ start: start + first * pageBytes, length: data.length, data: isData ? data : null });
  }
  return pieces;
}

function damaged(why: string): FalconError {
  return new FalconError('BACKUP_FAILED', `a delta is damaged: ${why}`);
}

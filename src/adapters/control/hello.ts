/**
 * The hello, the first message between two members, and the comparison of their settings.
 *
 * The sender's protocol versions come first and last. Two members use the newest version that both support,
 * so every version must be able to read a later one's hello: new fields are only appended, after those of
 * `about`.
 */
import { isIP } from 'node:net';

import { pack } from 'msgpackr';

import type { ShapeOffer } from '../../guest/shape.js';
import { bounds } from '../../lib/bounds.js';
import { type CpuReport, isCpuReport } from '../../lib/cpu.js';
import { common, formats, type Range } from '../../lib/formats.js';
import type { Path } from '../../paths/pairs.js';
import { isShapeOffer } from '../../state/record-schema.js';
import { isMembership, type Membership } from '../../wire/membership.js';
import { fieldsOf, isCount, unpacked } from '../../wire/unpacked.js';

export const nonceBytes = 16;
export const connectionBytes = 8;

/** Settings that must be the same on all members, by their path in the configuration. */
export type Terms = Readonly<Record<string, string>>;

/** A member's location, as last known to the sender. */
export interface Place {
  /** Incremented when another host replaces the member. */
  readonly incarnation: number;
  readonly address: string;
  readonly port: number;
}

/** The sender's part in choosing the path and the fabric of a connection. */
export interface RouteOffer {
  /** The one that it has dialled; null: it was dialled, or the pair has only its preferred addresses. */
  readonly path: Path | null;
  /** With `verbs`: how its memory is reached over `tcp` instead. */
  readonly tcp: Uint8Array | null;
  /** A bit mask of the members with which it does not use RDMA now. */
  readonly noRdma: number;
}

export interface Hello {
  readonly cluster: string;
  readonly node: number;
  readonly name: string;
  readonly fabric: string;
  readonly nonce: Uint8Array;
  readonly incarnation: number;
  /** How the sender's memory is reached. */
  readonly descriptor: Uint8Array;
  readonly terms: Terms;
  /** By member: the newest that the sender knows. */
  readonly places: readonly Place[];
  /** By member: the fabric connection that the sender has and wants to keep; empty: none. */
  readonly standing: readonly Uint8Array[];
  /** The vCPU that the sender's host provides. Absent or null: it reports none. */
  readonly cpu?: CpuReport | null;
  /** Absent or null: the log has never changed the VM's shape, or the sender has another. */
  readonly shape?: ShapeOffer | null;
  /** Absent or null: it has never changed. */
  readonly membership?: Membership | null;
  readonly route?: RouteOffer;
}

/** A received hello. `speaks`: the newest version that its sender supports. */
export interface HeardHello extends Hello {
  readonly speaks: number;
}

/** A hello with no version in common, whose other fields cannot be trusted. `node`: null if it is unreadable. */
export interface ForeignHello {
  readonly versions: Range;
  readonly node: number | null;
}

export interface Difference {
  readonly field: string;
  readonly ours: string;
  readonly theirs: string;
}

const absent = 'not set';

/** The first setting that the two do not have in common; null: they agree. */
export function firstDifference(ours: Terms, theirs: Terms): Difference | null {
  for (const field of new Set([...Object.keys(ours), ...Object.keys(theirs)])) {
    const [own, other] = [valueOf(ours, field), valueOf(theirs, field)];
    if (own !== other && !meet(own, other)) return { field, ours: own, theirs: other };
  }
  return null;
}

/** A number that is being changed: the sender accepts any value in the range. */
export function span(least: number, most: number): string {
  return `${least} to ${most}`;
}

/** A name that is being changed: the sender accepts both. */
export function either(one: string, other: string): string {
  return one === other ? one : `${one} or ${other}`;
}

/** Whether two settings overlap, when at least one of them is being changed. */
function meet(one: string, other: string): boolean {
  const words = other.split(' or ');
  if (one.split(' or ').some((word) => words.includes(word))) return true;
  const [a, b] = [endsOf(one), endsOf(other)];
  return a !== null && b !== null && a[0] <= b[1] && b[0] <= a[1];
}

function endsOf(value: string): [number, number] | null {
  const [, least, most = least] = /^(\d+)(?: to (\d+))?$/.exec(value) ?? [];
  return least === undefined ? null : [Number(least), Number(most)];
}

function valueOf(terms: Terms, field: string): string {
  return Object.hasOwn(terms, field) ? (terms[field] ?? absent) : absent;
}

/** `versions`: those that the sender supports. */
export function encodeHello(hello: Hello, versions: Range = formats.protocol): Uint8Array {
  const { cluster, node, name, fabric, nonce, incarnation } = hello;
  const about = pack([
    name,
    hello.descriptor,
    Object.entries(hello.terms),
    hello.places.map(({ incarnation, address, port }) => [incarnation, address, port]),
    hello.standing,
    hello.cpu ?? null,
    hello.shape ?? null,
    hello.membership ?? null,
    hello.route ?? null,
  ]);
  return pack([versions.newest, cluster, node, fabric, nonce, about, incarnation, versions.oldest]);
}

/** null: malformed. `ours`: the versions that this member supports. */
export function parseHello(
  body: Uint8Array,
  ours: Range = formats.protocol,
): HeardHello | ForeignHello | null {
  const value = listOf(body);
  if (value === null) return null;
  const [newest, cluster, node, fabric, nonce, about, incarnation, oldest = newest] = value;
  if (!isCount(newest) || !isCount(oldest)) return null;
  const versions = { oldest, newest };
  if (common(versions, ours) === null) return { versions, node: isCount(node) ? node : null };
  if (typeof cluster !== 'string' || typeof fabric !== 'string') return null;
  if (!isCount(node) || !isCount(incarnation) || !isBytes(nonce, nonceBytes, nonceBytes)) return null;
  const rest = about instanceof Uint8Array ? parseAbout(about) : null;
  // A copy: the unpacked views share the receive buffer.
  return rest === null
    ? null
    : { cluster, node, fabric, nonce: nonce.slice(), incarnation, speaks: newest, ...rest };
}

type About = Pick<
  Hello,
  'name' | 'descriptor' | 'terms' | 'places' | 'standing' | 'cpu' | 'shape' | 'membership' | 'route'
>;

function parseAbout(body: Uint8Array): About | null {
  const value = listOf(body);
  if (value === null) return null;
  const [name, descriptor, terms, places, standing, cpu = null, shape, membership, route] = value;
  if (typeof name !== 'string' || !isBytes(descriptor, 0, bounds.descriptorMaxBytes)) return null;
  if (!isListOf(terms, isTerm) || !isListOf(places, isPlace)) return null;
  if (!isListOf(standing, (one) => isBytes(one, 0, connectionBytes))) return null;
  if (cpu !== null && !isCpuReport(cpu)) return null;
  return {
    name,
    cpu,
    ...(isShapeOffer(shape) && { shape }),
    ...(isMembership(membership) && { membership }),
    ...(isRouteOffer(route) && { route }),
    descriptor: descriptor.slice(),
    terms: Object.fromEntries(terms),
    places: places.map(([incarnation, address, port]) => ({ incarnation, address, port })),
    standing: standing.map((connection) => connection.slice()),
  };
}

function listOf(body: Uint8Array): unknown[] | null {
  const value = unpacked(body);
  return Array.isArray(value) ? value : null;
}

function isListOf<T>(value: unknown, check: (one: unknown) => one is T): value is T[];
function isListOf(value: unknown, check: (one: unknown) => boolean): value is unknown[];
function isListOf(value: unknown, check: (one: unknown) => boolean): boolean {
  return Array.isArray(value) && value.every(check);
}

function isTerm(value: unknown): value is [string, string] {
  return Array.isArray(value) && value.length === 2 && value.every((part) => typeof part === 'string');
}

function isPlace(value: unknown): value is [incarnation: number, address: string, port: number] {
  if (!Array.isArray(value) || value.length !== 3) return false;
  const [incarnation, address, port] = value as unknown[];
  return isCount(incarnation) && isAddress(address) && isCount(port) && port < 65536;
}

function isAddress(value: unknown): value is string {
  return typeof value === 'string' && isIP(value) !== 0;
}

function isRouteOffer(value: unknown): value is RouteOffer {
  const { path, tcp, noRdma } = fieldsOf<RouteOffer>(value);
  const { from, to, isFallback } = fieldsOf<Path>(path);
  const hasPath = path === null || (isAddress(from) && isAddress(to) && typeof isFallback === 'boolean');
  return hasPath && (tcp === null || isBytes(tcp, 1, bounds.descriptorMaxBytes)) && isCount(noRdma);
}

function isBytes(value: unknown, least: number, most: number): value is Uint8Array {
  return value instanceof Uint8Array && value.length >= least && value.length <= most;
}

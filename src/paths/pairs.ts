/** The network paths between two members. A path joins one address of each. */
import { isIPv6 } from 'node:net';

export interface Addressed {
  readonly address: string;
  readonly fallbacks?: readonly string[] | undefined;
}

export interface Path {
  readonly from: string;
  readonly to: string;
  /** It uses a fallback address, so it may share a network with clients. */
  readonly isFallback: boolean;
  /**
   * One member has fewer addresses, and may not be on this network at all: a witness is not on the servers'
   * direct link.
   */
  readonly isOptional: boolean;
}

/** `standby`: it works, and is not in use. `unused`: it is optional, and has never worked. `unknown`: no probe has ended yet. */
export const pathStates = ['active', 'standby', 'down', 'unused', 'unknown'] as const;
export type PathState = (typeof pathStates)[number];

export interface PathStatus {
  readonly from: string;
  readonly to: string;
  readonly fabric: string;
  readonly state: PathState;
  /** null: it is not measured. */
  readonly roundTripMs: number | null;
}

/** The preferred one first. */
export function addressesOf({ address, fallbacks = [] }: Addressed): string[] {
  return [address, ...fallbacks];
}

/**
 * The preferred one first, and in the same order for both members. Their addresses of one IP version are paired in order.
 * A member that has fewer repeats its last.
 */
export function pathsBetween(one: Addressed, other: Addressed): Path[] {
  const [ours, theirs] = [addressesOf(one), addressesOf(other)];
  const rankOf = ({ from, to }: Path): number => ours.indexOf(from) + theirs.indexOf(to);
  const ofVersion = (six: boolean): Path[] => {
    const isOfVersion = (address: string): boolean => isIPv6(address) === six;
    const [froms, tos] = [ours.filter(isOfVersion), theirs.filter(isOfVersion)];
    const fewer = Math.min(froms.length, tos.length);
    const count = fewer === 0 ? 0 : Math.max(froms.length, tos.length);
    return Array.from({ length: count }, (_unused, rank) => {
      const [from, to] = [froms[rank] ?? froms.at(-1)!, tos[rank] ?? tos.at(-1)!];
      const isFallback = from !== one.address || to !== other.address;
      return { from, to, isFallback, isOptional: count > fewer && rank >= fewer - 1 };
    });
  };
  return [...ofVersion(false), ...ofVersion(true)].sort((a, b) => rankOf(a) - rankOf(b));
}

export function isSamePath(one: Pick<Path, 'from' | 'to'>, other: Pick<Path, 'from' | 'to'>): boolean {
  return one.from === other.from && one.to === other.to;
}

export function reversed<Ends extends Pick<Path, 'from' | 'to'>>(path: Ends): Ends {
  return { ...path, from: path.to, to: path.from };
}

/** As in a URL: an IPv6 address stands in brackets. */
export function withPort(address: string, port: number): string {
  return `${isIPv6(address) ? `[${address}]` : address}:${port}`;
}

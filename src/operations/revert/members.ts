/** A session with each member of a cluster that can be reached (src/hosts/disk-session.ts). */
import { majorityOf } from '../../guest/protection.js';
import { DiskLink } from '../../hosts/disk-link.js';
import type { MemberState } from '../../hosts/disk-session.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import type { Output } from '../output.js';

export interface Member {
  readonly name: string;
  readonly link: DiskLink;
  /** As the session found it. */
  readonly state: MemberState;
}

/** A member of a standby that lacks its record, and was never chosen or served, has lost its directory instead. */
export function isPromoted({ state }: Member): boolean {
  return state.standby === null && state.servedView > 0;
}

/**
 * Runs `work`, and then ends all sessions. `quorum`: how many members must be reachable.
 * Errors: HOST_UNREACHABLE, CHANGE_REFUSED, VERSION_MISMATCH, those of `work`.
 */
export async function withMembers<Result>(
  place: OpenCluster,
  quorum: 'majority' | 'any',
  output: Output,
  work: (members: readonly Member[]) => Promise<Result>,
): Promise<Result> {
  const links = place.config.nodes.map((node) => new DiskLink(place, node));
  const [members, failures] = [[] as Member[], [] as FalconError[]];
  try {
    const states = await Promise.all(links.map((link) => link.call('open').catch(asFalconError)));
    for (const [at, link] of links.entries()) {
      const state = states[at]!;
      if (!(state instanceof FalconError)) members.push({ name: link.node.name, link, state });
      else if (state.code === 'HOST_UNREACHABLE') failures.push(state);
      else throw state;
    }
    if (members.length < (quorum === 'any' ? 1 : majorityOf(links.length)))
      throw new FalconError('HOST_UNREACHABLE', failures.map(({ detail }) => detail).join('; '));
    for (const { detail } of failures) output.say(`warning: a host is left out: ${detail}`);
    return await work(members);
  } finally {
    const close = (link: DiskLink): Promise<void> =>
      link.close().catch((error: unknown) => {
        if (members.some((member) => member.link === link))
          output.say(`warning: ${asFalconError(error).message}`);
      });
    await Promise.all(links.map(close));
  }
}

export function serversAmong(members: readonly Member[]): Member[] {
  return members.filter(({ link }) => link.node.vm);
}

/** Runs a step on all members at once. Errors: as for `valuesOf`, once all steps have ended. */
export async function onEach<Result>(
  members: readonly Member[],
  step: (member: Member) => Promise<Result>,
): Promise<Result[]> {
  return valuesOf(await Promise.allSettled(members.map(step)));
}

/** Errors: the first, with the details of all. */
export function valuesOf<Result>(outcomes: readonly PromiseSettledResult<Result>[]): Result[] {
  const [first, ...more] = outcomes.flatMap((one) =>
    one.status === 'rejected' ? [asFalconError(one.reason)] : [],
  );
  if (first === undefined) return outcomes.map((one) => (one as PromiseFulfilledResult<Result>).value);
  const details = [
    first.detail,
    ...more.map(({ code, detail, message }) => (code === first.code ? detail : message)),
  ];
  throw new FalconError(first.code, details.join('; '), { node: first.node, cause: first });
}

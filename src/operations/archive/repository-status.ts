/** Reports and changes a repository's owner, retention, schedule and standbys, on the machine that has it. */
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';

import { parseState } from '../../api/archive/ask-repository.js';
import type { RepositoryState, StateRequest } from '../../api/archive/repository-state.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { formatDuration } from '../../lib/units.js';
import { Catalog, type Point } from './catalog.js';
import { type RepositoryPlace, startAtRepository } from './point-commands.js';
import { pointOfName } from './points.js';
import { expiredBy } from './prune.js';
import { changeOwner, closedMarker, ownerOf, ownershipOf } from './repository-directory.js';
import { changePolicy, type Policy, readPolicy } from './repository-policy.js';

/** Errors: those of `answerRequest`, HOST_UNREACHABLE, VERSION_MISMATCH. */
export async function repositoryStatus(
  place: RepositoryPlace,
  request: StateRequest = {},
): Promise<RepositoryState> {
  const remote = startAtRepository(place, ['status', '--json', `--request=${JSON.stringify(request)}`]);
  if (remote === null) return answerRequest(place.target.directory, request);
  remote.input.end();
  const [out, failure] = await Promise.all([text(remote.output), remote.ended]);
  const state = parseState(out);
  if (state !== null) return state;
  // That is how 0.4.0 refuses a command that it lacks.
  if (failure?.code === 'USAGE' || failure?.detail.includes('can only add and read') === true)
    throw new FalconError(
      'VERSION_MISMATCH',
      `${remote.destination} has an earlier release; install this one there`,
    );
  throw failure ?? new FalconError('BACKUP_FAILED', `${remote.destination} has sent no status`);
}

/** Errors: BACKUP_INVALID if it is no repository, BACKUP_REFUSED, NOT_PRIVATE, LOCK_UNUSABLE. */
export function answerRequest(directory: string, request: StateRequest, now = Date.now()): RepositoryState {
  const { cluster, take, preview } = request;
  ownerOf(directory);
  if (cluster !== undefined && take !== undefined) changeOwner(directory, { ...take, cluster }, take);
  try {
    changePolicy(directory, (policy) => policyAfter(policy, request, ownerOf(directory).cluster, now));
  } catch (error) {
    // A full or read-only repository must still report its owner.
    if (request.retention?.isTyped === true || request.forget !== undefined || request.follows) throw error;
  }
  const { retention, schedule, standbys } = readPolicy(directory);
  const catalog = standbys.length > 0 || preview !== undefined ? new Catalog(directory) : null;
  const points = catalog?.listed.filter(({ manifest }) => manifest !== null) ?? [];
  // The forced command of a closed repository sets what expires.
  const isClosed = existsSync(join(directory, closedMarker));
  const expiring = preview && expiredBy(catalog!, isClosed ? null : preview);
  return {
    ...ownershipOf(directory),
    hasPoints: readdirSync(directory).some((name) => pointOfName(name) !== null),
    retention,
    schedule,
    standbys: standbys.map((one) => ({
      cluster: one.cluster,
      point: one.point,
      problem: whyStopped(one, points, now),
    })),
    ...(expiring && { expiring: expiring.map(({ at }) => new Date(at).toISOString()) }),
  };
}

function policyAfter(policy: Policy, request: StateRequest, owner: string | null, now: number): Policy {
  const { cluster, follows, forget } = request;
  const isOwner = cluster === owner;
  // In a failback the owner itself becomes a standby, until it takes the repository or serves again.
  const hasLeft = isOwner && (request.take ?? request.schedule) !== undefined;
  const others = policy.standbys.filter(
    (one) => one.cluster !== forget && (one.cluster !== cluster || (follows === undefined && !hasLeft)),
  );
  const reported = follows && cluster !== undefined ? [{ ...follows, cluster, reportedAt: now }] : [];
  const standbys = [...others, ...reported].slice(-bounds.standbysMax);
  if (!isOwner) return { ...policy, standbys };
  const { isTyped = false, ...given } = request.retention ?? {};
  const retention = 'keepDaily' in given && (isTyped || policy.retention === null) ? given : policy.retention;
  return { retention, schedule: request.schedule ?? policy.schedule, standbys };
}

/** null: it follows. `points`: the oldest first. */
function whyStopped(
  { point, problem, isContinuous, reportedAt }: Policy['standbys'][number],
  points: readonly Point[],
  now: number,
): string | null {
  if (problem !== null) return `its update has failed: ${problem}`;
  if (now - reportedAt < bounds.standbySilentMs) return null;
  const silence = formatDuration(now - reportedAt);
  if (isContinuous) return `it has not reported for ${silence}`;
  const missed = points.slice(points.findIndex(({ name }) => name === point) + 1);
  return missed.some(({ at }) => now - at >= bounds.standbySilentMs)
    ? `it lacks the newest point, and was last updated ${silence} ago`
    : null;
}

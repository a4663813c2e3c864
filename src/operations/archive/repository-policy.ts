/** A repository's retention, its owner's schedule, and its standbys. Earlier releases ignore the file. */
import { createHash } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import * as z from 'zod';

import { followerSchema } from '../../api/archive/repository-state.js';
import { bounds } from '../../lib/bounds.js';
import { cadenceSchema, retentionSchema } from '../../state/member-schemas.js';
import { changingState, replaceState } from './repository-directory.js';

const policyFile = '.falcon-policy.json';

const policySchema = z.object({
  /** null: none is known, so no point expires. */
  retention: retentionSchema.nullable(),
  schedule: cadenceSchema.nullable(),
  /** `reportedAt`: by the clock of the repository's machine. */
  standbys: z.array(followerSchema.extend({ cluster: z.string(), reportedAt: z.number() })),
});
export type Policy = z.infer<typeof policySchema>;

const unknownPolicy: Policy = { retention: null, schedule: null, standbys: [] };

function digestOf(policy: unknown): string {
  return createHash('sha256').update(JSON.stringify(policy)).digest('hex');
}

/** A damaged file counts as missing, so that it shortens no retention. */
export function readPolicy(directory: string): Policy {
  const path = join(directory, policyFile);
  try {
    const status = statSync(path);
    if (!status.isFile() || status.size > bounds.configMaxBytes) return unknownPolicy;
    const { policy, sha256 } = JSON.parse(readFileSync(path, 'utf8')) as Record<string, unknown>;
    return sha256 === digestOf(policy) ? policySchema.parse(policy) : unknownPolicy;
  } catch {
    return unknownPolicy;
  }
}

/** Writes only if `change`, which may run twice, changes something. Errors: those of changingState and of the file system. */
export function changePolicy(directory: string, change: (policy: Policy) => Policy): void {
  const before = readPolicy(directory);
  if (isDeepStrictEqual(change(before), before)) return;
  changingState(directory, () => {
    const policy = change(readPolicy(directory));
    replaceState(join(directory, policyFile), { policy, sha256: digestOf(policy) });
  });
}

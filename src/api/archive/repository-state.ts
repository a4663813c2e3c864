/** What a repository records beside its points, as `falcon points status` reports and changes it. */
import * as z from 'zod';

import type { Schedule } from '../../guest/schedule.js';
import { bounds } from '../../lib/bounds.js';
import { cadenceSchema, retentionSchema } from '../../state/member-schemas.js';
import type { QemuVmConfig } from '../config/vm-config.js';

const name = z.string().min(1).max(bounds.logLineMaxChars);

type Retention = z.infer<typeof retentionSchema>;

export const followerSchema = z.object({
  /** The name of the newest point on its servers; null: they have none. */
  point: name.nullable(),
  /** Why its last update has failed; null: it has not. */
  problem: name.nullable(),
  /** It runs with `--follow`, and so reports at regular intervals. */
  isContinuous: z.boolean(),
});

/** Without `cluster` it changes nothing but `forget`. */
export const stateRequestSchema = z.object({
  cluster: name.optional(),
  /** Makes the cluster the owner, if the points are of its VM. `term`: only if the repository still has that one. */
  take: z
    .object({ mac: name, uuid: name.nullable(), id: name.nullable(), term: z.int().min(0).nullable() })
    .optional(),
  /** From the owner. `retention` is stored only if the repository has none, or if an operator has typed it. */
  schedule: cadenceSchema.optional(),
  retention: retentionSchema.extend({ isTyped: z.boolean() }).optional(),
  /** Asks which points would expire under this retention. */
  preview: retentionSchema.optional(),
  /** From a standby. */
  follows: followerSchema.optional(),
  /** A standby that is no longer expected to follow. */
  forget: name.optional(),
});
export type StateRequest = z.infer<typeof stateRequestSchema>;

export const repositoryStateSchema = z.object({
  id: z.string().nullable(),
  owner: z.string().nullable(),
  former: z.array(z.string()).readonly(),
  term: z.int().min(0),
  hasPoints: z.boolean(),
  /** null: none is known, so no point expires. */
  retention: retentionSchema.nullable(),
  schedule: cadenceSchema.nullable(),
  /** `problem`: why it counts as no longer following. */
  standbys: z.array(z.object({ cluster: name, point: name.nullable(), problem: z.string().nullable() })),
  /** For `preview`: their times, in ISO 8601. */
  expiring: z.array(z.string()).optional(),
});
export type RepositoryState = z.infer<typeof repositoryStateSchema>;

/** What stays the same when a VM is restored, or protected again. */
export interface MachineIdentity {
  /** Of its first NIC. */
  readonly mac: string;
  readonly uuid: string | null;
}

export function machineIdentity({ mac, hardware }: QemuVmConfig): MachineIdentity {
  return { mac, uuid: hardware?.uuid?.toLowerCase() ?? null };
}

/** A retention as a schedule has it. */
export function keepingOf(retention: Retention | null): Pick<Schedule, keyof Retention | 'keepsAll'> {
  return retention ?? { keepDaily: bounds.retentionMax, keepWeekly: bounds.retentionMax, keepsAll: true };
}

export function retentionIn({ keepDaily, keepWeekly, keepsAll }: Schedule): Retention | null {
  return keepsAll === true ? null : { keepDaily, keepWeekly };
}

/** The schedule that a successor continues at `target`; null: the repository knows of none. */
export function inheritedSchedule(
  { id, schedule, retention }: Pick<RepositoryState, 'id' | 'schedule' | 'retention'>,
  target: string,
): Schedule | null {
  return id === null || schedule === null
    ? null
    : { ...schedule, ...keepingOf(retention), target, repository: id };
}

/** What the owner's primary reports to the repository about its schedule. */
export function reportOf(schedule: Schedule): Pick<StateRequest, 'schedule' | 'retention'> {
  const retention = retentionIn(schedule);
  const cadence = cadenceSchema.safeParse(schedule).data;
  return { schedule: cadence, ...(retention && { retention: { ...retention, isTyped: false } }) };
}

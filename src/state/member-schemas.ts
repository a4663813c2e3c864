/** What a node stores about its place in the cluster. */
import * as z from 'zod';

import { decodeSafetyState } from '../consensus/safety.js';
import { fitsDays } from '../guest/schedule.js';
import { bounds } from '../lib/bounds.js';
import { membershipSchema } from '../wire/membership.js';
import { count } from './fields.js';

const places = z.record(z.string(), z.object({ incarnation: count, address: z.string(), port: count }));
const safety = z.custom<readonly number[]>((value) => decodeSafetyState(value, 'disk') !== null);

export const rememberedSchema = z.object({
  /** Names of all members, in their order. Votes are counted by it. */
  nodes: z.array(z.string()).readonly(),
  /** Absent: it has never changed. */
  membership: membershipSchema.optional(),
  /** The VM was recovered without this node. */
  retired: z.literal(true).optional(),
  /** By member name: its newest host, known from a connection or from another member. */
  places,
  /** By name: where a member answered last. */
  met: places.optional(),
  /** A lease with its drift margin: the longest that a heartbeat acknowledged before may bind. */
  boundMs: z.number().min(0),
  /** Safety settings as the log had changed them; absent: it has not. */
  safety: safety.optional(),
  /** Until migrations.ts has run. */
  timing: safety.optional(),
});
export type Remembered = z.infer<typeof rememberedSchema>;

const kept = count.max(bounds.retentionMax);
export const retentionSchema = z.object({ keepDaily: kept, keepWeekly: kept });

/** The owner's schedule, for its successor. `target`: as the owner's hosts reach the repository. */
export const cadenceSchema = z
  .object({
    target: z.string().min(1).max(bounds.logLineMaxChars),
    everyMs: z.int().min(bounds.scheduleEveryMinMs).max(bounds.scheduleEveryMaxMs),
    timeOfDayMs: z.int().min(0).optional(),
    rateMiBPerSecond: z.int().min(1).optional(),
  })
  .refine(({ everyMs, timeOfDayMs }) => timeOfDayMs === undefined || fitsDays(everyMs));

export const standbySchema = z.object({
  /** The repository, as `formatTarget` writes it. */
  from: z.string(),
  /** The point that this member's disks hold; null: none yet, or it is a witness. */
  point: z
    .object({
      name: z.string(),
      /** ISO 8601. */
      at: z.string(),
      /** As in the point's history (src/guest/schedule.ts). */
      diskDamageAt: z.number().optional(),
      readFrom: z.string().optional(),
    })
    .nullable(),
  /** As of the last update, for a promotion that cannot reach it. */
  repository: z
    .object({
      id: z.string().nullable(),
      term: count,
      schedule: cadenceSchema.nullable(),
      retention: retentionSchema.nullable(),
    })
    .optional(),
});
export type StandbyRecord = z.infer<typeof standbySchema>;

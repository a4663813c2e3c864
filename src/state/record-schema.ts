/** Checks the cluster record (src/guest/record.ts) as it comes from a file, the log or a peer. */
import * as z from 'zod';

import type { RecordEntry } from '../guest/record.js';
import type { ShapeOffer } from '../guest/shape.js';
import { desiredStates, haltCauses } from '../guest/verdict.js';
import { count, guardOf, time } from './fields.js';

const text = z.string();
const ordered = z.object({ view: count, count });

const shape = z.object({ id: text, spec: text });
const shapeOrder = ordered.extend({
  current: shape,
  next: shape.nullable(),
  earlier: z.array(text),
  hotPlug: z.object({ from: text, isComplete: z.boolean() }).optional(),
});

/** It becomes part of a path. */
const digest = text.regex(/^[0-9a-f]{64}$/);
const rescueImage = z.object({ image: digest, label: text }).nullable();
const mediaOrder = ordered.extend({
  edits: count,
  drives: z.array(z.object({ name: text, image: digest.nullable(), label: text.nullable() })),
  rescue: rescueImage,
  nextRescue: rescueImage,
});

const repository = z.object({ target: text, repository: text });
const scheduleOrder = ordered.extend({
  schedule: repository
    .extend({
      everyMs: count,
      keepDaily: count,
      keepWeekly: count,
      timeOfDayMs: time.optional(),
      rateMiBPerSecond: count.optional(),
    })
    .nullable(),
  former: z.array(repository.extend({ until: time })).optional(),
  since: time,
  diskDamageAt: time.optional(),
  disksDiffer: z.boolean().optional(),
  diskGroups: z.array(count).optional(),
  tenure: z
    .object({
      target: text,
      repository: text.nullable(),
      term: count,
      isClaimed: z.literal(true).optional(),
      successor: text.optional(),
    })
    .optional(),
  revertedAfter: count.optional(),
});

const backupRun = ordered.extend({
  repository: text,
  startedAt: time,
  endedAt: time,
  ok: z.boolean(),
  detail: text,
  succeededAt: time,
  findings: z
    .object({
      warnings: z.array(text),
      crashReason: text.nullable(),
      damaged: count,
      verifiedAt: text.nullable(),
    })
    .optional(),
});

const memberHost = z.object({
  node: count,
  incarnation: count,
  address: text,
  fallbacks: z.array(text).optional(),
  port: count,
  ssh: text.nullable(),
});

const recordFields = z.object({
  power: ordered.extend({
    desired: z.enum(desiredStates),
    graceMs: count,
    pressedBootOp: count.optional(),
  }),
  hosts: z.array(memberHost),
  disks: z.array(z.object({ name: text, sizeMiB: count })),
  halt: z.enum(haltCauses).optional(),
  shape: shapeOrder.optional(),
  media: mediaOrder.optional(),
  schedule: scheduleOrder.optional(),
  backupRun: backupRun.optional(),
  protocol: count.optional(),
});
export const recordSchema = recordFields as z.ZodType<RecordEntry>;
export const isRecordEntry = guardOf<RecordEntry>(recordSchema);

export const isShapeOffer = guardOf<ShapeOffer>(z.object({ order: shapeOrder, view: count }));

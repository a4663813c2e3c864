/** The bodies of the HTTP API. The server, the page and the OpenAPI description all take their shapes from here. */
import * as z from 'zod';

import { healthStates } from '../api/admin/health.js';
import type { Parsed } from '../api/schema.js';
import { scheduleStates } from '../guest/schedule.js';
import { outages } from '../guest/verdict.js';
import { bounds } from '../lib/bounds.js';
import { guestUsageSchema } from '../lib/guest-usage.js';
import { pathStates } from '../paths/pairs.js';

const time = z.iso.datetime();
const count = z.int().nonnegative();
const nodeName = z.string().min(1).max(bounds.nodeNameMaxChars);

const problem = z.object({
  code: z.string().describe('One of the error codes of the command line.'),
  message: z.string(),
});

export const errorBody = z.object({ error: problem });

const host = z.object({
  name: nodeName,
  address: z.string(),
  witness: z.boolean(),
  connected: z.boolean().describe('Its replica responds here, or to a replica that does.'),
  fault: problem.nullable().describe('Why the primary calls it faulty or incompatible.'),
  standing: z
    .string()
    .nullable()
    .describe(
      'As the primary reports it, such as in-sync, syncing or unreachable. Without a primary it is null, or stopped if the VM was shut down.',
    ),
  resync: z
    .object({ bytes: count, ofBytes: count, leftMs: count })
    .nullable()
    .describe('The current round of its resync; null if none runs, or its size is not known yet.'),
  replica: z
    .object({
      role: z.string().describe('primary, backup, candidate or witness.'),
      passive: z.boolean().describe('Its guest is paused and receives checkpoints.'),
      guest: z.string().describe('The state of its guest.'),
      view: count,
      commitOp: count,
      lagOps: z.int().describe('Committed entries that its guest has not received.'),
      uptimeMs: z.number(),
      version: z.string(),
      paths: z
        .array(z.object({ peer: nodeName, to: z.string(), fabric: z.string(), state: z.enum(pathStates) }))
        .describe('Its paths to the members to which it has several, the preferred ones first.'),
    })
    .nullable()
    .describe('null if the replica did not respond.'),
  error: problem.nullable().describe('Why the replica did not respond.'),
});

export const actionNames = [
  'start',
  'shutdown',
  'reboot',
  'backup',
  'snapshot',
  'revert',
  'insert',
  'eject',
] as const;

/** These become arguments of a command, so none may look like an option. */
const word = z.string().regex(/^[A-Za-z0-9][\w.:-]{0,127}$/, 'must be letters, digits, dots and dashes');
const drive = word.describe('The CD-ROM drive.');

export const actionInputs = {
  start: z.strictObject({ node: nodeName.optional().describe('Start only this replica.') }),
  shutdown: z.strictObject({ force: z.boolean().optional().describe('Cut the power at once.') }),
  reboot: z.strictObject({}),
  backup: z.strictObject({}),
  snapshot: z.strictObject({ name: word.describe("The snapshot's name.") }),
  revert: z.strictObject({ point: word.describe('`name` or `label` of a backup point.') }),
  insert: z.strictObject({ drive, iso: z.string().describe('One of the paths of `/images`.') }),
  eject: z.strictObject({ drive }),
} as const satisfies Record<ActionName, z.ZodObject>;

export const isoImages = z.object({
  directories: z.array(z.string()).describe('Where they are looked for.'),
  images: z.array(z.string()),
});

export const action = z.object({
  name: z.enum(actionNames),
  state: z.enum(['running', 'done', 'failed']),
  startedAt: time,
  detail: z.string().describe('Its progress, then its result.'),
  error: problem.nullable().describe('Why it has failed.'),
});

const outage = z.object({
  cause: z.enum([...outages, 'replaced', 'no-majority', 'no-replica']),
  memory: z
    .enum(['kept', 'replicated', 'lost', 'unknown'])
    .describe('`replicated`: a guest is kept, but no primary can confirm that it is the newest.'),
  keptOn: z.array(nodeName),
  resumes: z
    .enum(['soon', 'after-repair', 'never'])
    .describe(
      'By itself: soon, or once the cause is repaired. `never`: replicas or the VM have to be started.',
    ),
  mayServeElsewhere: z.boolean().describe('A majority of the members cannot be asked from here.'),
});

const guest = z.object({
  address: z.string(),
  cpus: count,
  memoryMiB: count,
  display: z.boolean(),
  disks: z.array(z.object({ name: z.string(), sizeMiB: count, bus: z.string() })),
  nics: z.array(
    z.object({
      name: z.string(),
      mac: z.string(),
      address: z.string().nullable(),
      bridges: z.array(z.string()),
    }),
  ),
  cdroms: z.array(
    z.object({ name: z.string(), image: z.string().nullable().describe('null: it is empty.') }),
  ),
  pending: z.array(z.string()).describe('The changes that wait for the next boot.'),
});

const standby = z.object({
  from: z.string().describe('The repository that it follows.'),
  lagSeconds: z.number().nullable().describe("The age of its disks' state. null before the first update."),
  hosts: z.array(
    z.object({ node: nodeName, pointAt: z.string().nullable().describe('The time of its disks.') }),
  ),
});

export const vm = z.object({
  id: z.string().describe('Names the VM in paths.'),
  cluster: z.string(),
  name: z.string(),
  directory: z.string(),
  health: z
    .object({
      state: z.enum(healthStates),
      reason: z.string(),
      remedy: z.string().nullable().describe('A shell command.'),
      action: z.string().optional().describe('What a person has to do, before any remedy.'),
      servesOn: nodeName.optional().describe('The member whose guest serves clients.'),
    })
    .describe('As falcon health reports it. UNKNOWN also if the last poll is too old.'),
  primary: nodeName.nullable(),
  failures: z
    .object({ tolerated: count, designed: count })
    .nullable()
    .describe('How many hosts may fail now, and when all are healthy. null if that is not known.'),
  outage: outage.nullable().describe('null: it serves, or that is not known.'),
  guest: guest
    .nullable()
    .describe('null for a cluster without a VM, or if its configuration cannot be read.'),
  usage: guestUsageSchema.nullable().describe('null unless the guest runs, and its primary reports it.'),
  schedule: z
    .object({
      state: z.enum([...scheduleStates, 'none']).describe('`none`: no backups are scheduled.'),
      ageMs: z.number().nullable().describe('Of the last scheduled backup that has succeeded.'),
    })
    .nullable()
    .describe('null if no replica responds.'),
  standby: standby.nullable().describe('Set if this cluster is the second site of another.'),
  hosts: z.array(host),
  backups: z
    .array(z.string())
    .nullable()
    .describe('As falcon schedule prints it. null without a schedule or a primary.'),
  action: action.nullable().describe('The last action that this server has run.'),
});

export const overview = z.object({
  version: z.string(),
  writable: z.boolean().describe('Whether the server was started with --allow-writes.'),
  vms: z.array(vm),
});

const event = z.object({
  at: z.string().describe("ISO 8601, by the clock of the replica's host."),
  node: z.string(),
  source: z.string(),
  event: z.string(),
  severity: z.string(),
  detail: z.string(),
  reason: z.string(),
  durationMs: z.number().nullable(),
});

export const timeline = z.object({
  events: z.array(event).describe(`The newest ${bounds.uiEventsKept}, oldest first.`),
  gaps: z.array(z.string()).describe('Why events may be missing. Empty if all journals were read just now.'),
});

export const backupPoint = z.object({
  name: z.string(),
  label: z.string().nullable().default(null).describe("A snapshot's name."),
  at: z.string().describe('ISO 8601.'),
  kind: z.string().nullable().describe('full or incremental. null if its manifest cannot be read.'),
  consistency: z.string().nullable().describe('file-system, crash or stopped.'),
  bytes: z.number().nullable().describe('The room that it adds to the earlier points.'),
  verifiedAt: z
    .string()
    .nullable()
    .describe('The least recent verification among its files. null if one has had none.'),
  crashReason: z.string().nullable().describe('Why it is only crash-consistent despite a guest agent.'),
  storedIn: z.array(z.string()).describe('The members or repositories that have it.'),
  problem: z.string().nullable().describe('Why it cannot be restored.'),
});

export const backupPoints = z.object({
  now: time.describe("By the server's clock."),
  points: z
    .array(backupPoint)
    .nullable()
    .describe(
      `The newest ${bounds.uiBackupPointsKept}, oldest first. null without a known schedule, or without a listing.`,
    ),
  total: count,
  unread: z.array(z.string()).describe('For each repository or server that could not be read, why.'),
  error: problem.nullable().describe('Why the last listing has failed.'),
});

const mean = z
  .object({ samples: count, meanMs: z.number() })
  .nullable()
  .describe('null if there was no sample.');

export const latency = z.object({
  now: time.describe("By the server's clock, as the points are."),
  points: z
    .array(z.object({ at: time, primary: nodeName, outputHold: mean, checkpointPause: mean }))
    .describe('One for each interval between two polls of the same primary, oldest first.'),
  error: problem.nullable().describe('Why the last poll gave no measurement.'),
});

export const usage = z.object({
  now: time.describe("By the server's clock, as the points are."),
  points: z
    .array(
      z.object({
        at: time,
        primary: nodeName,
        cpus: z.number().describe('How many vCPUs were busy.'),
        readBytesPerSecond: z.number(),
        writtenBytesPerSecond: z.number(),
        receivedBytesPerSecond: z.number(),
        sentBytesPerSecond: z.number(),
      }),
    )
    .describe('One for each interval between two samples of the same primary, oldest first.'),
});

export const transferRequest = z.strictObject({
  to: nodeName.nullable().default(null).describe('The new primary. null lets the primary choose.'),
});

export const transferResult = z.object({
  from: nodeName.describe('The primary that was asked.'),
  transferred: z.boolean().describe('false if the target was the primary already.'),
});

export const consoleQuery = z.strictObject({
  from: z.coerce.number().int().nonnegative().default(0).describe('`next` of the previous response.'),
});

export const consoleOutput = z.object({
  offset: count.describe('The position of the first byte. If it differs from `from`, output was skipped.'),
  next: count,
  data: z.base64(),
  status: z.string().describe('Such as "attached to h1".'),
});

export const consoleInput = z.strictObject({ data: z.base64('must be base64') });

export type ConsoleOutput = Parsed<typeof consoleOutput>;
export type Problem = Parsed<typeof problem>;
export type HostView = Parsed<typeof host>;
export type ActionView = Parsed<typeof action>;
export type ActionName = (typeof actionNames)[number];
export type ActionInputs = { readonly [Name in ActionName]: Parsed<(typeof actionInputs)[Name]> };
export type OutageView = Parsed<typeof outage>;
export type GuestView = Parsed<typeof guest>;
export type IsoImages = Parsed<typeof isoImages>;
export type UsageView = Parsed<typeof usage>;
export type UsagePoint = UsageView['points'][number];
export type VmView = Parsed<typeof vm>;
export type Overview = Parsed<typeof overview>;
export type EventView = Parsed<typeof event>;
export type TimelineView = Parsed<typeof timeline>;
export type PointView = Parsed<typeof backupPoint>;
export type PointsView = Parsed<typeof backupPoints>;
export type LatencyView = Parsed<typeof latency>;
export type LatencyPoint = LatencyView['points'][number];
export type TransferResult = Parsed<typeof transferResult>;

/** Every request that a daemon answers on its admin socket. */
import * as z from 'zod';

import { departureReasons } from '../../guest/departure.js';
import type { Branch } from '../../guest/disk-changes.js';
import type { Verdict } from '../../guest/verdict.js';
import { scopes, severities } from '../../guard/types.js';
import { dayMs, fitsDays } from '../../guest/schedule.js';
import { bounds } from '../../lib/bounds.js';
import type { GuestUsage } from '../../lib/guest-usage.js';
import { retentionSchema } from '../../state/member-schemas.js';
import type { RepositoryState } from '../archive/repository-state.js';
import type { AuditResult } from './audit.js';
import { nodeSchema, timingSchema } from '../config/cluster-config.js';
import type { ClusterConfig } from '../config/config.js';
import type { EventRecord } from './events.js';
import { hostSchema, needsSchema, orderSchema } from './fleet-order.js';
import type { FleetEvent, FleetStatus } from './fleet.js';
import type { Latencies } from './latencies.js';
import type { Membership, SurvivorState } from '../config/membership.js';
import { type InputOf, type ParamsOf, type RequestTable, type ResultOf, returns } from './request-table.js';
import type { DiskCheckResult } from './scrub-status.js';
import type { DivergenceReport, ReplicaStatus, SyncRecord, VerifyResult } from './status.js';
import { shapeSchema } from '../directory/vm-shape.js';

const none = z.object({});
const image = z
  .string()
  .regex(/^[0-9a-f]{64}$/)
  .describe("The image's SHA-256.");

const done = returns<object>('`{}`');
const members = returns<Membership>('the new membership');
const backup = z.string().describe('The backup, by its name.');

/** Absent: unchanged. */
const timing = (key: keyof typeof timingSchema.shape): z.ZodOptional<z.ZodInt> =>
  timingSchema.shape[key].unwrap().optional().describe(`The new \`timing.${key}\`.`);

const safetyParams = z.object({
  durability: z.enum(['disk', 'memory']).describe('The new `durability`.').default('disk'),
  heartbeatMs: timing('heartbeatMs'),
  leaseMs: timing('leaseMs'),
  driftMarginMs: timing('driftMarginMs'),
  electionTimeoutMinMs: timing('electionTimeoutMinMs'),
  electionTimeoutMaxMs: timing('electionTimeoutMaxMs'),
  retryMs: timing('retryMs'),
  stallMs: timing('stallMs'),
});

const placement = z.object({
  memoryMiB: z.number().describe("The VM's memory."),
  needs: needsSchema
    .optional()
    .describe('What each replica needs besides: `{stagingMiB, resyncMiB, cpus, diskMiB}`.'),
  replicas: z.number().describe('How many hosts are needed.'),
  spread: z.enum(['rack', 'zone']).default('rack').describe('The hosts are in different ones, if possible.'),
  except: z.array(z.string()).default([]).describe('Hosts to leave out.'),
});

const targetSchema = z.string().refine((text) => !text.includes('\0'), 'must not contain a NUL character');

const scheduleSchema = z
  .object({
    everyMs: z.int().min(bounds.scheduleEveryMinMs).max(bounds.scheduleEveryMaxMs).describe('The interval.'),
    target: targetSchema.max(bounds.logLineMaxChars).describe('As for `backup-target`.'),
    repository: z.uuid().describe('What `backup-target` has returned.'),
    keepDaily: z.int().min(0).describe('Days whose first point is kept.'),
    keepWeekly: z.int().min(0).describe('Weeks whose first point is kept.'),
    keepsAll: z.literal(true).optional().describe('No retention is known, so no point expires.'),
    timeOfDayMs: z
      .int()
      .min(0)
      .max(dayMs - 1)
      .optional()
      .describe('After midnight UTC. The interval must divide a day, or be whole days.'),
    rateMiBPerSecond: z.int().min(1).optional().describe('The rate limit.'),
  })
  .refine(({ everyMs, timeOfDayMs }) => timeOfDayMs === undefined || fitsDays(everyMs), {
    path: ['everyMs'],
    message: 'must divide a day, or be whole days',
  });

export const agentCommandSchema = z.object({
  execute: z
    .string()
    .regex(/^[\w.-]{1,100}$/, "must be a command's name")
    .describe("The agent's command."),
  arguments: z.record(z.string(), z.unknown()).optional().describe('Its arguments.'),
});

export const adminRequests = {
  status: {
    description: 'Report the state of this replica.',
    params: none,
    result: returns<ReplicaStatus>('one element of `falcon status --json`'),
  },
  shutdown: {
    description: 'Stop the daemon.',
    params: none,
    result: returns<{ readonly stopping: boolean; readonly keepsMemory?: boolean }>(
      "`{stopping, keepsMemory}`; `keepsMemory` is false, and only release 0.4.0 dumps a frozen guest's memory first",
    ),
  },
  'transfer-leader': {
    description: 'Hand leadership over. Primary only.',
    params: z.object({
      to: z.string().nullable().default(null).describe('The successor. `null`: the primary chooses.'),
    }),
    result: returns<{ readonly to: string | null }>('`{to}`'),
  },
  sync: {
    description: 'Resync a backup. Primary only.',
    params: z.object({
      node: backup,
      whole: z.boolean().default(false).describe('Compare all memory and disks, not only what changed.'),
    }),
    result: returns<SyncRecord>('as `falcon sync --json`'),
  },
  verify: {
    description: "Compare a backup's guest with the primary's. Primary only.",
    params: z.object({ node: backup }),
    result: returns<VerifyResult>('one element of `falcon verify --json`'),
  },
  audit: {
    description:
      "Compare the stream's next checkpoints with all memory and vCPUs of a guest of up to 1 GiB, and add what they lack. Each of their pauses reads all memory. It returns at once. Primary only.",
    params: z.object({
      checkpoints: z
        .int()
        .min(0)
        .max(bounds.auditMaxCheckpoints)
        .optional()
        .describe('Reset the result, and audit so many. Absent: only get the result.'),
    }),
    result: returns<AuditResult>(
      '`{remaining, audited, resting, differences, examples}`: checkpoints to come and compared, idle vCPUs compared, differences, and the names of the first 16',
    ),
  },
  divergence: {
    description: "Report where the guests' outputs differed.",
    params: none,
    result: returns<DivergenceReport>('one element of `falcon divergence --json`'),
  },
  member: {
    description:
      "Put another host in a member's place. The primary commits it; a backup waits until it has learned it.",
    params: z.object({
      node: z.string().describe('The member.'),
      address: z.string().describe("The new host's address."),
      fallbacks: z
        .array(z.string())
        .optional()
        .describe('Its further addresses. Absent: those of the old host if the address stays, else none.'),
      port: z.number().optional().describe('Its port. Absent: unchanged.'),
      incarnation: z.number().describe('Higher than that of the old host.'),
      ssh: z.string().nullable().default(null).describe('Its ssh destination. `null`: unchanged.'),
    }),
    result: returns<{ readonly node: string; readonly incarnation: number }>('`{node, incarnation}`'),
  },
  'member-add': {
    description: 'Admit a node as a learner. The primary promotes it once it has caught up. Primary only.',
    params: z.object({ node: nodeSchema.describe('As `nodes[]` of falcon.json.') }),
    result: members,
  },
  'member-remove': {
    description: 'Remove a voter or a learner. Primary only.',
    params: z.object({ node: z.string().describe('The member.') }),
    result: members,
  },
  survivor: {
    description: 'Report what `recover` would continue from, or why it would be refused.',
    params: none,
    result: returns<SurvivorState>('`{recovered, guest, heardPrimaryAt}`'),
  },
  recover: {
    description: 'Make this replica the only member, without a majority. Acknowledged writes may be lost.',
    params: none,
    result: members,
  },
  boot: {
    description: 'Stop waiting for members that may have the newest state, which is then lost. Primary only.',
    params: z.object({
      members: z.array(z.string()).describe('The members whose state is discarded.'),
      from: z.string().nullable().default(null).describe('The member to continue from. `null`: the newest.'),
    }),
    result: returns<{ readonly waitsFor: readonly string[] }>('`{waitsFor}`: the members still awaited'),
  },
  power: {
    description: "Set the VM's desired power state. Primary only.",
    params: z.object({
      desired: z.enum(['running', 'down']).describe('The state.'),
      graceMs: z
        .int()
        .min(0, 'must not be negative')
        .optional()
        .describe(
          'How long the guest may take to shut down before its power is cut. Absent: it is never cut, and the order lapses if the guest has ignored it for three minutes.',
        ),
    }),
    result: done,
  },
  'restart-vm': {
    description:
      'End one boot of the VM and begin the next. Primary only. Repeating it, also to the next primary, causes no second restart.',
    params: z.object({
      how: z
        .enum(['reboot', 'reset'])
        .describe('`reboot`: press the power button, and boot when the guest is off. `reset`: boot at once.'),
      bootOp: z.int().min(0).optional().describe('The boot to end. Absent: only report the current one.'),
      forMs: z.int().min(0).describe('The order lapses after this time.'),
    }),
    result: returns<{ readonly bootOp: number }>('`{bootOp}`: the newest boot'),
  },
  verdict: {
    description: "Get the primary's verdict from any member, which asks for it over the replication link.",
    params: none,
    result: returns<{ readonly verdict: Verdict<string> | null; readonly usage?: GuestUsage }>(
      '`{verdict, usage}`: as `protection` and `usage` in `status`; `verdict` is `null` if no primary has answered',
    ),
  },
  'allow-migration': {
    description:
      "Let the guest of the only member be migrated away through QEMU's monitor, as `falcon unprotect` does.",
    params: z.object({ allow: z.boolean().describe('`false`: refuse migrations again.') }),
    result: done,
  },
  reserve: {
    description: 'Keep checkpoints off this backup for a short time. Repeat it to extend the reservation.',
    params: none,
    result: returns<{ readonly reserved: boolean }>('`{reserved}`'),
  },
  'keep-disks': {
    description: 'The earlier name of `reserve`.',
    params: none,
    result: returns<{ readonly kept: boolean }>('`{kept}`'),
  },
  'backup-target': {
    description: 'Open or make the repository of a schedule from this host, which then accepts that target.',
    params: z.object({
      target: targetSchema.describe('A directory, or `[USER@]HOST:/DIRECTORY`.'),
      continue: z
        .boolean()
        .default(false)
        .describe('Take the repository over from an earlier cluster of this VM.'),
    }),
    result: returns<{ readonly repository: string }>('`{repository}`: its id'),
  },
  'backup-repository': {
    description: 'Report the state of the repository at a target that this host has accepted.',
    params: z.object({
      target: targetSchema.describe('As for `backup-target`.'),
      preview: retentionSchema.optional().describe('List the points that this retention would remove.'),
      retention: retentionSchema.optional().describe("Make this the repository's retention."),
    }),
    result: returns<RepositoryState>('as `falcon points status --json`'),
  },
  'backup-schedule': {
    description: 'Set the backup schedule. Primary only.',
    params: z.object({
      schedule: scheduleSchema.nullable().describe('`null`: no backups.'),
      allowTwin: z
        .boolean()
        .default(false)
        .describe('Serve although another cluster has taken the repository.'),
    }),
    result: done,
  },
  'backup-now': {
    description: 'Start the scheduled backup, unless it runs. Primary only.',
    params: z.object({ full: z.boolean().default(false).describe('Begin a new chain.') }),
    result: returns<{ readonly startedAt: string }>(
      '`{startedAt}`: as `schedule.last` of `status` will have it',
    ),
  },
  'disk-mark': {
    description:
      'Before a snapshot: report the lineage of the disks here. A primary first makes them a generation.',
    params: none,
    result: returns<{ readonly lineage: readonly Branch[] }>('`{lineage}`'),
  },
  'disk-history': {
    description:
      'After a snapshot: write which extents of the disks here have changed to a file on this host.',
    params: z.object({ since: z.int().min(0).describe('The generation after which changes count.') }),
    result: returns<{ readonly path: string }>('`{path}`'),
  },
  agent: {
    description:
      'Pass a request to the guest agent, and reply once the in-sync backups have its effects. Primary only.',
    params: agentCommandSchema.extend({
      timeoutMs: z
        .int()
        .min(1)
        .max(dayMs)
        .default(bounds.agentRequestMs)
        .describe('How long the agent may take.'),
    }),
    result: returns<{ readonly reply: string }>("`{reply}`: the agent's JSON, as text"),
  },
  'fs-freeze': {
    description:
      "Freeze the file systems of this replica's guest through its agent. They thaw by themselves after 5 s.",
    params: none,
    result: returns<{ readonly failure: string | null }>('`{failure}`: why they are not frozen, or `null`'),
  },
  'fs-thaw': {
    description: 'Thaw them.',
    params: none,
    result: returns<{ readonly held: boolean }>('`{held}`: whether they were frozen until now'),
  },
  scrub: {
    description:
      'Begin a scrub at full speed. `disks.scrub.pass` of `status` shows its progress. Primary only.',
    params: z.object({
      nodes: z
        .array(z.string())
        .min(1)
        .max(bounds.nodesMax)
        .describe('The backups that take part, by their names.'),
    }),
    result: returns<{ readonly number: number }>('`{number}`: that of the pass'),
  },
  'check-disks': {
    description: 'Scrub the disks of a backup and the primary, and wait for the result. Primary only.',
    params: z.object({ node: backup }),
    result: returns<DiskCheckResult>('one element of `results` in `falcon verify --disks --json`'),
  },
  'disks-equal': {
    description: "Record that this replica's disks were found equal to all others.",
    params: none,
    result: done,
  },
  'grow-disk': {
    description: 'One step of `falcon disk resize`.',
    params: z.object({
      disk: z.string().describe("The disk's name."),
      sizeMiB: z.number().describe('Its new size.'),
      step: z
        .enum(['room', 'commit', 'size'])
        .default('size')
        .describe(
          '`room`: only check for space. `commit`: grow it everywhere through the log. `size`: grow it on this member alone.',
        ),
    }),
    result: returns<{ readonly sizeMiB: number }>('`{sizeMiB}`'),
  },
  reshape: {
    description: 'One step of `falcon set`, `disk add`, `nic add` or `nic remove`.',
    params: z.object({
      step: z
        .enum(['check', 'commit'])
        .describe('`check`: only check this host. `commit`: on the primary, commit it for the next boot.'),
      shape: shapeSchema.describe('The new shape.'),
      base: z
        .string()
        .optional()
        .describe('With `commit`: the id of the pending shape, else of the running one.'),
    }),
    result: done,
  },
  'check-medium': {
    description: 'Checks that this host has a CD-ROM image intact, or else has room for it.',
    params: z.object({ image, bytes: z.int().nonnegative().describe('Its size.') }),
    result: returns<{ readonly present: boolean }>('`{present}`'),
  },
  'change-medium': {
    description: 'On the primary: commits the image of a CD-ROM drive, or a rescue image for the next boot.',
    params: z.object({
      drive: z.string().nullable().describe("The drive's name. `null`: the rescue drive."),
      medium: z
        .object({ image, label: z.string().max(bounds.mediumLabelMaxChars).describe('A name for people.') })
        .nullable()
        .describe('`null`: none.'),
    }),
    result: done,
  },
  'release-medium': {
    description: "Deletes this host's copy of a CD-ROM image, unless the VM uses it.",
    params: z.object({ image }),
    result: done,
  },
  'hot-plug': {
    description: 'One step of `falcon disk add --now` or `nic add --now`, after the `check` of `reshape`.',
    params: z.object({
      step: z
        .enum(['check', 'commit'])
        .describe('`check`: only check this host. `commit`: on the primary, commit it.'),
      shape: shapeSchema.describe('The running shape with one more device.'),
      next: shapeSchema.nullable().describe('The shape that then waits for the next boot.'),
      base: z.string().describe('The id of the pending shape, else of the running one.'),
    }),
    result: done,
  },
  'probe-device': {
    description: 'Whether the guest has set up a hot-plugged device. `null`: that cannot be seen.',
    params: z.object({ device: z.string().describe('Like `disk1` or `nic1`, by its position.') }),
    result: returns<{ readonly used: boolean | null }>('`{used}`'),
  },
  config: {
    description: 'Report the configuration that the daemon runs with.',
    params: none,
    result: returns<unknown>('as `falcon config show --effective`'),
  },
  'reload-peers': {
    description: "Read the secret and the members' addresses from the cluster directory again.",
    params: none,
    result: done,
  },
  secret: {
    description: 'Report which secret the daemon was started with.',
    params: none,
    result: returns<{ readonly digest: string }>('`{digest}`'),
  },
  depart: {
    description:
      'Announce that this replica is about to stop, and do what lets it stop without harm. Repeat it until `ready`.',
    params: z.object({
      reason: z.enum(departureReasons).describe('The unit restarts, it stops, or the host shuts down.'),
    }),
    result: returns<{ readonly ready: boolean; readonly text: string }>(
      '`{ready, text}`; `text`: what it waits for, or why it no longer does',
    ),
  },
  'change-safety': {
    description: 'Change lease times and durability on all members, through the log. Primary only.',
    params: safetyParams,
    result: returns<Partial<ClusterConfig['timing']>>('the settings in force'),
    refusal: 'CONFIG_INVALID',
  },
  latencies: {
    description: "Report this replica's output hold and checkpoint pauses since its start.",
    params: none,
    result: returns<Latencies>('`{outputHold, checkpointPause}`, each `{count, sumMs}`'),
  },
  events: {
    description: "Read this replica's event journal.",
    params: z.object({
      from: z.string().optional().describe('Begin at the event with this `at`, if the journal has one.'),
    }),
    result: returns<readonly EventRecord[]>('a list of what `falcon events --json` prints'),
  },
  dump: {
    description: "Write the memory of this replica's frozen guest to a file on its host.",
    params: z.object({
      paged: z.boolean().default(false).describe("Use the guest kernel's virtual addresses."),
    }),
    result: returns<{ readonly path: string }>('`{path}`'),
  },
  discard: {
    description: "Discard this replica's frozen guest, so that it is resynced.",
    params: z.object({
      force: z
        .boolean()
        .optional()
        .describe('Also discard a paused guest that cannot be adopted or resumed.'),
    }),
    result: done,
  },
  report: {
    description: 'Report a fault that an external monitor has detected.',
    params: z.object({
      scope: z.enum(scopes).describe('What has failed.'),
      severity: z
        .enum([...severities, 'mended'])
        .describe("How serious it is. `mended` clears a host's fault."),
      source: z.string().optional().describe('Who detected it. Required, except with `mended`.'),
      detail: z.string().optional().describe('A description for people. Required, except with `mended`.'),
    }),
    result: done,
  },
  fleet: {
    description:
      "Report the fleet's state, choose hosts for a VM, or test a BMC. Primary of a fleet's manager only.",
    params: z.object({
      place: placement.optional().describe('Choose hosts for a new VM.'),
      power: hostSchema.optional().describe('Ask the BMC of this host, which is yet to be added.'),
    }),
    result: returns<FleetStatus | readonly string[] | string>(
      'the state; with `place` the names of hosts; with `power` the power state',
    ),
    refusal: 'CONFIG_INVALID',
  },
  'fleet-order': {
    description: "Change the fleet. Primary of a fleet's manager only.",
    params: z.object({
      id: z.string().optional().describe('An order that is repeated with the same id is carried out once.'),
      order: orderSchema.describe('The change.'),
    }),
    result: done,
    refusal: 'CONFIG_INVALID',
  },
  'fleet-events': {
    description: "Read the event journal of a fleet's manager.",
    params: z.object({
      about: z.string().nullable().default(null).describe('A host, VM or scope. `null`: all.'),
    }),
    result: returns<readonly FleetEvent[]>('a list of what `falcon events --json` prints'),
  },
} as const satisfies RequestTable;

export type AdminMethod = keyof typeof adminRequests;
export type AdminInput<Method extends AdminMethod> = InputOf<(typeof adminRequests)[Method]>;
export type AdminParams<Method extends AdminMethod> = ParamsOf<(typeof adminRequests)[Method]>;
export type AdminResult<Method extends AdminMethod> = ResultOf<(typeof adminRequests)[Method]>;

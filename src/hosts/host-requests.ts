/** Every request that `falcon-host serve` answers. Commands and the fleet's manager send them over ssh. */
import * as z from 'zod';

import type { HostFacts } from '../adapters/host-facts.js';
import type { HostLink } from '../adapters/host/link-speed.js';
import type { EventRecord } from '../api/admin/events.js';
import {
  bridgePort,
  clusterName,
  file,
  ipAddress,
  ipv4Address,
  lowerCaseName,
  tcpPort,
} from '../api/fields.js';
import {
  type HandlersOf,
  type InputOf,
  type ParamsOf,
  type RequestTable,
  type ResultOf,
  returns,
} from '../api/admin/request-table.js';
import { cpuSpecSchema } from '../api/config/vm-config.js';
import { secretPattern, type SecretState, secretSteps } from '../api/directory/secret.js';
import { type ShapeOrder, shapeSchema } from '../api/directory/vm-shape.js';
import type { Activity } from '../fleet/types.js';
import type { Bridge } from '../lib/bridge-port.js';
import type { HostId } from '../lib/host-id.js';
import type { CpuOffer } from '../lib/cpu-models.js';
import type { CpuReport } from '../lib/cpu.js';
import type { Finding } from '../lib/finding.js';
import type { Build, DaemonFate, MoveTrial, NotedDisks, StoredTargets } from './host.js';
import type { Leftovers } from './leftovers.js';
import { holderSchema, type Holder } from './lock-file.js';
import { portProbeSteps } from './port-probe.js';
import type { RdmaEndpoint } from './rdma-probe.js';
import type { Platform } from './selftest/platform.js';
import type { Relayed } from './selftest/relay.js';
import type { LockReply } from './session-lock.js';
import { ordered, stopConditionSchema } from './stop-condition.js';
import { needsSchema } from './trial/needs.js';

/** What a new cluster needs to know of a machine. */
export interface HostSurvey extends Build {
  readonly kvm: boolean;
  /** Why KVM is not used although it is there; null: it can run guests, or is not there. */
  readonly kvmTrouble: string | null;
  readonly bridges: readonly string[];
  readonly memoryMiB: number;
  /** Guests live there. */
  readonly sharedMemoryMiB: number;
  readonly networks: readonly Bridge[];
  readonly swtpm: boolean;
  readonly cpus: number;
  /** Free, where clusters are kept, with what those there have taken already. */
  readonly diskMiB: number;
  /** The address at which the session came in; null: unknown. */
  readonly address: string | null;
  /** Of the replicas that live there. */
  readonly ports: readonly number[];
  /** Names of the clusters that it has a part of. */
  readonly clusters: readonly string[];
  /** By which commands there find their VMs. */
  readonly vmNames: readonly string[];
  /** Release 0.4.0 omits it. */
  readonly hostId?: HostId;
}

const none = z.object({});
const ofCluster = z.object({ cluster: clusterName.describe("The cluster's name.") });
const ofReplica = ofCluster.extend({ node: z.string().describe('The replica on this host.') });

/** As released, a wrong name, address or path is refused as a configuration would be. */
const refusal = 'CONFIG_INVALID';

const done = returns<unknown>('nothing');
const config = z.unknown().describe('A falcon.json.');
const ofExamined = ofReplica.extend({
  planned: z.unknown().optional().describe('A falcon.json to go by, which the host need not have yet.'),
});
const ofPlacement = ofReplica.extend({
  storage: file.optional().describe('Its new `nodes[].storage`.'),
  disks: z.array(file).readonly().describe('Its new `nodes[].disks`.'),
});
const token = z
  .object({ manager: z.string(), view: z.int(), op: z.int() })
  .describe(
    "The log entry of the fleet's manager that the order comes from. A host refuses orders older than one that it has seen.",
  );

const ofStopped = ofReplica.extend({
  condition: stopConditionSchema.default(ordered).describe('The host refuses the step unless this holds.'),
});
const launched = z.object({ node: z.string().describe('A replica.'), pid: z.int().describe('Its daemon.') });

/** The methods of `DiskSession`. */
const diskSteps = [
  ...['open', 'examine', 'read', 'requireRoom', 'resumeAtEnd', 'stop', 'hold'],
  ...['begin', 'write', 'commit', 'setLayout', 'setStandby', 'setSchedule', 'inherit', 'choose', 'end'],
] as const;

const rdmaProbeParams = z.discriminatedUnion('step', [
  ofExamined.extend({ step: z.enum(['open', 'close']) }),
  ofExamined.extend({
    step: z.literal('connect'),
    peer: z.string(),
    connection: z.number(),
    descriptor: z.string(),
  }),
  ofExamined.extend({ step: z.literal('write'), peer: z.string() }),
]);

export const hostRequests = {
  lock: {
    description:
      "Take this host's part of the VM's lock for this session. Each later step carries the holder's id as `lock`.",
    params: ofCluster.extend({
      holder: holderSchema.describe('The command.'),
      overrides: z.array(z.string()).readonly().describe('The commands that lose their lock to this one.'),
    }),
    result: returns<LockReply>('`{state, holder}`; `state`: `taken`, `held` by another command, or `absent`'),
  },
  'keep-lock': {
    description: 'Show that the command is alive, and check that it still has the lock.',
    params: z.object({ id: z.string().describe("The holder's id.") }),
    result: done,
  },
  unlock: { description: "Release this session's lock.", params: none, result: done },
  'break-lock': {
    description: "End another session's lock.",
    params: ofCluster.extend({ by: holderSchema.describe('The command that breaks it.') }),
    result: returns<{ readonly holder: Holder | null } | null>('`{holder}`; `null`: it was free'),
  },
  ask: {
    description: "Forward an admin request to the replica's daemon.",
    params: ofReplica.extend({
      method: z.string().describe('The admin request.'),
      params: z.unknown().optional().describe('Its parameters.'),
      timeoutMs: z.number().optional().describe('How long to wait for the reply.'),
    }),
    result: returns<unknown>("the daemon's result"),
    refusal,
  },
  journal: {
    description: "Read the replica's event journal from disk.",
    params: ofReplica,
    result: returns<readonly EventRecord[]>('a list of what `falcon events --json` prints'),
    refusal,
  },
  fate: {
    description: 'Report whether the daemon runs, or why it exited.',
    params: ofReplica,
    result: returns<DaemonFate>('`{running, ended, orphan, at}`; `orphan`: its QEMU is still there'),
    refusal,
  },
  start: {
    description: 'Start the daemon.',
    params: ofReplica,
    result: returns<boolean>('`false` if it was running'),
    refusal,
  },
  restart: { description: 'Restart the daemon.', params: ofStopped, result: done, refusal },
  stop: {
    description: 'Stop the daemon and clean up.',
    params: ofStopped,
    result: returns<boolean>('`false` if it was not running'),
    refusal,
  },
  launch: {
    description: 'Start daemons of a cluster that is on this machine alone.',
    params: ofCluster.extend({ node: z.string().nullable().describe('The replica. `null`: all.') }),
    result: returns<readonly (z.infer<typeof launched> & { readonly adopts: boolean })[]>(
      'a list of `{node, pid, adopts}`; `adopts`: a guest was there before',
    ),
  },
  'abort-launch': {
    description: "Make this session's `launch` fail.",
    params: z.object({ signal: z.string().describe('The signal that has interrupted the command.') }),
    result: done,
  },
  'undo-start': {
    description: 'Stop the daemons of a `launch`, unless they have a guest that the VM may need.',
    params: ofCluster.extend({
      daemons: z.array(launched).readonly().describe('As `launch` has returned them.'),
      adopts: z.boolean().describe('The guests stay.'),
    }),
    result: done,
  },
  'stop-all': {
    description: 'Stop a cluster that is on this machine alone, and remove its network namespaces.',
    params: ofCluster.extend({
      conditions: z.record(z.string(), stopConditionSchema).describe('By replica, as for `stop`.'),
    }),
    result: returns<readonly string[]>('the replicas that were running'),
  },
  config: {
    description: "Read the host's falcon.json.",
    params: ofReplica,
    result: returns<unknown>('the configuration'),
    refusal,
  },
  configure: {
    description: "Replace the host's falcon.json.",
    params: ofReplica.extend({
      config,
      expected: z.unknown().optional().describe('The host refuses the step unless it still has this one.'),
    }),
    result: done,
    refusal,
  },
  'clear-backup': {
    description: 'Remove what an aborted `falcon backup` has left.',
    params: ofReplica,
    result: returns<boolean>('`false` if a backup is running'),
    refusal,
  },
  disks: {
    description: "Report what the replica has noted of the VM's disks. Its daemon need not run.",
    params: ofReplica,
    result: returns<NotedDisks>('`{running, content, servedView, count, server}`'),
    refusal,
  },
  targets: {
    description:
      'Report the backup schedule that the replica has stored, and the repository that it follows as a standby.',
    params: ofReplica,
    result: returns<StoredTargets>('`{schedule, standby}`'),
    refusal,
  },
  destroy: {
    description: "Stop the replica and remove the host's part of the cluster.",
    params: ofReplica.extend({
      step: z.enum(['check', 'remove']).describe('`check` only finds out whether that is allowed.'),
    }),
    result: returns<readonly string[]>('the paths that were kept'),
    refusal,
  },
  'check-shape': {
    description: 'Check that the VM may change, and have a running daemon approve the paths of new disks.',
    params: ofReplica.extend({
      shape: shapeSchema.nullable().describe('The new shape; `null` checks nothing of it.'),
    }),
    result: returns<ShapeOrder | null>('the last change of the shape that the replica has stored'),
    refusal,
  },
  'rehearse-disk-move': {
    description: "Check another place for the replica's disks, and change nothing.",
    params: ofPlacement,
    result: returns<MoveTrial>(
      '`{disks, findings}`: the paths that would change, and the results of a trial start',
    ),
    refusal,
  },
  'switch-disks': {
    description: 'Give the stopped replica empty disks in another place. Its former images stay.',
    params: ofPlacement.extend({
      judgedAfter: z
        .number()
        .describe('`at` of a `fate`, after which the VM was seen to run without the replica.'),
    }),
    result: done,
    refusal,
  },
  'disk-session': {
    description: "One step of a revert, a standby's update or a promotion. The steps end with the lock.",
    params: ofReplica.extend({
      step: z.enum(diskSteps).describe('A method of `DiskSession`.'),
      args: z.array(z.unknown()).readonly().describe('Its arguments.'),
    }),
    result: returns<unknown>('its result'),
    isPacked: true,
  },
  'rdma-probe': {
    description: 'One step of the RDMA test of `falcon doctor`.',
    params: rdmaProbeParams,
    result: returns<RdmaEndpoint | null>('the endpoint after `open`, else `null`'),
  },
  'port-probe': {
    description: "One step of the test whether the members reach each other's ports.",
    params: ofExamined.extend({
      step: z.enum(portProbeSteps).describe('`listen` does nothing where the daemon listens.'),
      address: ipAddress.describe("A member's address."),
      from: ipAddress.optional().describe('With `dial`: the source address.'),
      port: tcpPort.describe('Its port.'),
    }),
    result: returns<string | null>('why it has failed, or `null`'),
    refusal,
  },
  secrets: {
    description: "Report digests of the host's cluster secrets.",
    params: ofReplica,
    result: returns<SecretState>('`{current, accepted, retired}`'),
    refusal,
  },
  'change-secret': {
    description: 'One step of the replacement of the cluster secret.',
    params: ofReplica.extend({
      step: z.enum(secretSteps).describe('Accept it too, connect with it, or accept no other.'),
      secret: z.string().regex(secretPattern).describe('The new secret, in hex.'),
    }),
    result: done,
    refusal,
  },
  'selftest-open': {
    description:
      'Take charge of a VM that `falcon selftest` is about to make. It is removed when the session ends.',
    params: ofCluster.extend({
      directory: file.nullable().describe('Its directory, if all replicas run on this machine.'),
      limitMs: z.int32().positive().describe('It is removed after this long at the latest.'),
    }),
    result: returns<Platform>('`{version, kernel, cpu, cpus, kvm}`'),
  },
  'selftest-exchange': {
    description: "Send a datagram to the session's test VM, and wait for its reply.",
    params: z.object({ datagram: z.string().describe('In base64.') }),
    result: returns<Relayed | null>('`{datagram, roundTripMs}`, or `null`'),
  },
  'selftest-kill': {
    description: "Signal a daemon of the session's test VM.",
    params: z.object({
      node: lowerCaseName.describe('The replica.'),
      step: z.enum(['freeze', 'kill']).describe('SIGSTOP at the next reply, or SIGKILL.'),
    }),
    result: done,
  },
  'selftest-close': {
    description: "Remove the session's test VM and its network.",
    params: none,
    result: done,
  },
  facts: {
    description: 'Collect what `falcon doctor` checks.',
    params: ofExamined,
    result: returns<HostFacts>('facts about the host'),
    refusal,
  },
  'try-start': {
    description: "Try what the replica's start needs of the host, and change nothing.",
    params: ofExamined.extend(needsSchema.shape),
    result: returns<Finding[]>('a list of what `falcon doctor --json` prints'),
  },
  installed: {
    description: 'Report the installed release.',
    params: ofReplica,
    result: returns<Build>('`{version, formats, qemuVersion, hasOlderGuest}`'),
    refusal,
  },
  survey: {
    description: 'Report what a new cluster needs to know of the host.',
    params: none,
    result: returns<HostSurvey>('its release, KVM support, bridges, memory, used ports and clusters'),
  },
  reserve: {
    description: "Reserve a replication port or a VM's name for a new replica, until the session ends.",
    params: z.object({
      kind: z.enum(['port', 'name']).describe('What is reserved.'),
      value: z.string().max(255).describe('The port in decimal, or the name.'),
    }),
    result: returns<boolean>('`false` if a VM or another session has it'),
  },
  cpu: {
    description: 'Try a CPU model.',
    params: cpuSpecSchema.extend({
      machineType: z.string().optional().describe("The VM's machine type, which decides the series of QEMU."),
    }),
    result: returns<CpuReport>('the vCPU, or `{problem}`'),
    refusal,
  },
  'cpu-offer': {
    description: 'List the CPU models that the host can run.',
    params: z.object({ qemu: file.nullable().describe("The path of QEMU. `null`: Falcon's own.") }),
    result: returns<CpuOffer>('`{models, features}`'),
    refusal,
  },
  holder: {
    description: 'Probe for a duplicate IP address.',
    params: z.object({
      bridge: z.string().describe('The bridge to probe on.'),
      address: ipv4Address.describe('The address.'),
    }),
    result: returns<string | null>('the MAC address that responds, or `null`'),
    refusal,
  },
  link: {
    description: 'Report the speed of the NIC below an address of the host.',
    params: z.object({
      address: ipAddress.describe('The address.'),
      bridges: z.array(bridgePort).describe("The VM's bridges, which may share that NIC."),
    }),
    result: returns<HostLink | null>('`{nic, bitsPerSecond, carriesLan}`; `null`: it is unknown'),
  },
  route: {
    description: "Look up which of the host's addresses it uses towards another machine.",
    params: z.object({ to: ipAddress.describe("That machine's address.") }),
    result: returns<string | null>('the address; `null`: there is no route'),
  },
  health: {
    description: "The health check of a fleet's manager.",
    params: none,
    result: returns<{ readonly boot: string }>("`{boot}`: the host's boot id"),
  },
  activity: {
    description: 'Probe a neighbouring host that does not respond to the manager.',
    params: z.object({
      address: ipv4Address.describe("The neighbour's address."),
      port: tcpPort.optional().describe('Its ssh port. Absent: 22.'),
    }),
    result: returns<Activity>('`active`, `inactive`, `silent` or `unknown`'),
    refusal,
  },
  accept: {
    description: 'Install the directory that `falcon-host receive` has unpacked.',
    params: ofCluster,
    result: done,
    refusal,
  },
  refuse: {
    description: 'Delete the directory that `falcon-host receive` has unpacked.',
    params: ofCluster,
    result: done,
    refusal,
  },
  clusters: {
    description: 'List the clusters that the host has a part of.',
    params: none,
    result: returns<readonly string[]>('their names'),
  },
  permit: {
    description: "Set who starts a VM with one replica: this host, or the fleet's manager.",
    params: ofCluster.extend({
      always: z.boolean().default(false).describe('The host starts it by itself.'),
    }),
    result: returns<{ readonly needed: boolean }>(
      "`{needed}`: whether the manager's permission was needed before",
    ),
    refusal,
  },
  'start-alone': {
    description: 'Start a VM with one replica on the order of the manager.',
    params: ofReplica.extend({
      token,
      boot: z.string().nullable().describe('The boot id for which the order is valid.'),
    }),
    result: returns<boolean>('`false` if it was running'),
    refusal,
  },
  retire: {
    description: 'Stop a replica that has been replaced, and move its directory aside.',
    params: ofCluster.extend({ config, token }),
    result: done,
    refusal,
  },
  leave: {
    description: 'Stop a replica that has been removed from its cluster, and rename its directory.',
    params: ofCluster.extend({ config }),
    result: returns<string | null>('the new path; `null`: there was none'),
    refusal,
  },
  leftovers: {
    description: 'List what former members of a cluster have left on this host.',
    params: ofCluster,
    result: returns<Leftovers>(
      '`replica`: its directory, or `null`; `data`: directories that were put aside, each with `path` and `bytes`',
    ),
  },
  'move-member': {
    description:
      'Replace and start another member of a VM that this host has a replica of, on the order of the manager.',
    params: ofCluster.extend({
      node: z.string().describe('The member to move.'),
      host: z
        .string()
        .nullable()
        .describe('Its new host, as `HOST=ADDRESS`. `null`: it is there already, and is only started.'),
      stop: z.boolean().describe('Stop the member first.'),
      token,
    }),
    result: done,
  },
} as const satisfies RequestTable;

export type HostMethod = keyof typeof hostRequests;
export type HostInput<Method extends HostMethod> = InputOf<(typeof hostRequests)[Method]>;
export type HostParams<Method extends HostMethod> = ParamsOf<(typeof hostRequests)[Method]>;
export type HostResult<Method extends HostMethod> = ResultOf<(typeof hostRequests)[Method]>;
export type HostHandlers = HandlersOf<typeof hostRequests>;

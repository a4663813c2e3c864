/** The sections of the configuration that describe the members, their timing, the log and the fabric. */
import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import {
  bridgePort,
  file,
  integer,
  ipAddress,
  list,
  lowerCaseName,
  milliseconds,
  sshDestination,
  tcpPort,
  text,
} from '../fields.js';
import type { Parsed } from '../schema.js';

const KiB = 1024;
const MiB = 1024 * KiB;
const GiB = 1024 * MiB;
const second = 1000;

export const rdmaSchema = z.strictObject({
  device: text(/^[A-Za-z0-9][A-Za-z0-9_.-]*$/, 'the name of an RDMA device', bounds.rdmaDeviceMaxChars)
    .nullable()
    .default(null)
    .describe(
      "The RDMA device, as `ibv_devices` lists it. `null`: with `verbs.followAddress` the RoCE port that has the node's address, else the first active one.",
    ),
  port: integer({ min: 1, max: 254 }).default(1).describe('The port of the device.'),
  gidIndex: integer({ min: 0, max: 255 })
    .nullable()
    .default(null)
    .describe(
      "The row of the port's GID table. `null`: with `verbs.followAddress` the GID of the node's address; else on Ethernet the first RoCE v2 GID with IPv4, or any.",
    ),
});

export const nodeSchema = z.strictObject({
  name: lowerCaseName.describe("The member's name."),
  address: ipAddress.describe('The IPv4 or IPv6 address at which other members prefer to reach it.'),
  fallbacks: list(ipAddress, { min: 0, max: bounds.fallbacksMax })
    .optional()
    .describe(
      'Its addresses on further [paths](../operating/paths.md), in the order of preference. Absent: none.',
    ),
  fallbackMbit: integer({ min: 1, max: 1_000_000 })
    .optional()
    .describe(
      "The most that it sends to a member over a fallback, in Mbit/s. Absent: half of the NIC's speed.",
    ),
  port: tcpPort.default(7400).describe('The TCP port at which other members reach it.'),
  incarnation: integer({ min: 1, max: 2 ** 31 - 1 })
    .default(1)
    .describe('Raised by `falcon member replace`. A host with an earlier incarnation is rejected.'),
  netns: text(/^[A-Za-z0-9][A-Za-z0-9_.-]*$/, 'the name of a network namespace', 64)
    .nullable()
    .default(null)
    .describe("The network namespace that stands in for this host on the operator's machine."),
  vm: z.boolean().default(true).describe('`false`: a witness, which votes but runs no guest.'),
  priority: integer({ min: 0, max: 255 })
    .optional()
    .describe(
      'The member with the highest is preferred as primary ([leader placement](../operating/leader-placement.md)). Absent: 0.',
    ),
  rdma: rdmaSchema
    .prefault({})
    .describe('The port that the `verbs` fabric uses ([RDMA](../operating/rdma.md)).'),
  disks: list(file, { min: 0, max: bounds.guestDisksMax })
    .default([])
    .describe(
      "Files or block devices that hold the VM's disks on this host, in the order of `vm.disks`. Empty: files in the node's directory.",
    ),
  storage: text(/^(\/[^\p{Cc}"%/\\]+)+$/u, 'an absolute path without ", % and \\', 4096)
    .optional()
    .describe(
      "A directory of this host. The disk images are in its folder `CLUSTER-NODE` ([storage](../operating/install.md#put-disks-elsewhere)). Absent: in the node's directory.",
    ),
  ssh: sshDestination
    .nullable()
    .default(null)
    .describe(
      'The host as ssh takes it, like `root@h1`. `null`: commands look for the replica on the machine where they run.',
    ),
  bridges: list(bridgePort, { min: 0, max: bounds.guestCardsMax })
    .default([])
    .describe(
      "The host's bridges that the VM's NICs are attached to, in their order. `br0:20` is [VLAN](../operating/networks.md) 20 of `br0`, and `br0:trunk=10+30-39` a trunk. Empty: the taps exist already.",
    ),
});

/** The defaults are those of VerbsOptions, native/fabric/verbs.h; a test compares. */

export type NodeConfig = Parsed<typeof nodeSchema>;

export const verbsSchema = z.strictObject({
  // Below 8 (1 ms) a scheduling hiccup of the peer looks like its death; above 20 (4.3 s) a lost peer holds its
  // queue for half a minute.
  timeout: integer({ min: 8, max: 20 })
    .default(14)
    .describe('An unacknowledged write is retried after 4.096 µs · 2^timeout.'),
  retry: integer({ min: 0, max: 7 })
    .default(3)
    .describe('Retries before the connection counts as broken. With the defaults that takes 270 ms.'),
  // 7 would be for ever: a stopped process would hold its peers' queues.
  rnrRetry: integer({ min: 0, max: 6 })
    .default(6)
    .describe('Retries when the peer is not ready to receive a wake-up.'),
  // 0 would be the longest, 655 ms.
  minRnrTimer: integer({ min: 1, max: 31 })
    .default(12)
    .describe("The delay between those retries, in InfiniBand's encoding: 12 is 0.64 ms."),
  // A completion is requested every quarter of the queue, and kWordsSlab in peer_link.h holds 256 pending
  // words.
  sendQueue: integer({ min: 64, max: 512 }).default(512).describe('Outstanding writes to one peer.'),
  inlineBytes: integer({ min: 0, max: 1024, unit: 'bytes' })
    .default(256)
    .describe('Writes up to this size are copied into the work request.'),
  followAddress: z
    .boolean()
    .optional()
    .describe(
      "Prefer the [port that has the node's address](../operating/rdma.md#choose-the-port). Absent: `false`. New `verbs` clusters get `true`.",
    ),
  trafficClass: integer({ min: 0, max: 255 })
    .optional()
    .describe('On RoCE v2, the DSCP and ECN bits of the IP header. Absent: 0.'),
  serviceLevel: integer({ min: 0, max: 15 })
    .optional()
    .describe('The service level of RDMA traffic. Absent: 0.'),
  pkey: text(/^0x(?![08]000)[0-9a-fA-F]{4}$/, 'a P_Key like "0x8001", of a partition other than 0', 6)
    .optional()
    .describe('The partition, like `"0x8001"`. Absent: the first in the port\'s table.'),
});

export const tcpSchema = z.strictObject({
  encrypt: z
    .boolean()
    .default(true)
    .describe("Encrypt the log and the guest's memory in transit. They are authenticated in either case."),
});

export const pollSchema = z.strictObject({
  mode: z
    .enum(['adaptive', 'busy'])
    .default('adaptive')
    .describe(
      '`adaptive`: spin for `spinUs`, then sleep; the spin is skipped while it rarely finds work. `busy`: never sleep, for dedicated CPUs; a task that shares the CPU gets it after 100 µs without work.',
    ),
  spinUs: integer({ min: 0, max: 10_000, unit: 'us' }).default(10).describe('How long `adaptive` spins.'),
  realtime: z
    .boolean()
    .default(true)
    .describe('Use real-time scheduling for the data path and the event loop, where permitted.'),
});

export const timingSchema = z.strictObject({
  heartbeatMs: milliseconds(1, second).default(5).describe("The interval of the primary's heartbeats."),
  leaseMs: milliseconds(5, 30 * second)
    .default(40)
    .describe(
      'How long the primary may release output after a heartbeat that a majority acknowledged. At least 3 times `heartbeatMs`.',
    ),
  driftMarginMs: milliseconds(1, 10 * second)
    .default(2)
    .describe('Added to a lease before another replica trusts that it has expired.'),
  electionTimeoutMinMs: milliseconds(10, 60 * second)
    .default(60)
    .describe(
      'The silence of the primary before the first backup starts an election, and of a backup before output stops waiting for it. More than `leaseMs` + `driftMarginMs`.',
    ),
  electionTimeoutMaxMs: milliseconds(11, 120 * second)
    .default(120)
    .describe('The longest silence before the other backups start one. At least 2 heartbeats more.'),
  retryMs: milliseconds(1, 10 * second)
    .default(10)
    .describe(
      'The interval at which unanswered consensus messages are sent again. At most `electionTimeoutMinMs`.',
    ),
  stallMs: milliseconds(10, 60 * second)
    .default(1000)
    .describe("Heartbeats stop when the daemon's event loop has stalled for this long. At least `leaseMs`."),
});

const bytes = (min: number, max: number): z.ZodInt => integer({ min, max, unit: 'bytes' });

export const logSchema = z.strictObject({
  memoryBytes: bytes(MiB, 64 * GiB)
    .default(64 * MiB)
    .describe('The part of the log that is kept in memory.'),
  ringBytes: bytes(512 * KiB, GiB)
    .default(8 * MiB)
    .describe('The size of each inbound ring. A power of two, at most `memoryBytes`.'),
  // A segment holds the largest batch of the log writer, 1 MiB, and its own header.
  segmentBytes: bytes(2 * MiB, 4 * GiB)
    .default(64 * MiB)
    .describe('The size of one log file.'),
  retainBytes: bytes(MiB, 4096 * GiB)
    .default(GiB)
    .describe(
      'How much of the log is kept on disk; at least `segmentBytes`. A replica that was away for longer is resynced. Up to a quarter and two segments more are kept for one that is catching up.',
    ),
});

/** The most that the log takes on disk. */
export function logBytesOf({ retainBytes, segmentBytes }: z.output<typeof logSchema>): number {
  return 1.25 * retainBytes + 2 * segmentBytes;
}

/** The `guard` section of the configuration: what is monitored, and when the guard acts. */
import { isAbsolute } from 'node:path';

import * as z from 'zod';

import { defaultBounds } from '../../lib/bounds.js';
import { integer, interfaceName, list, milliseconds, text } from '../fields.js';
import { invalid, type Parsed } from '../schema.js';

export const probes = ['none', 'tcp', 'http', 'redis', 'command'] as const;

const second = 1000;
const day = 24 * 3600 * second;

const program = list(text(/^[^\0]*$/, 'text', 4096), { min: 1, max: 64 });

/** The terms are those of Serviceguard and Pacemaker. */
const serviceSchema = z.strictObject({
  probe: z
    .enum(probes)
    .default('none')
    .describe(
      "`tcp`: open a connection. `http`: GET `path`; a status below 500 passes. `redis`: PING. `command`: run `command`; exit code 0 passes. `none`: only clients' requests count.",
    ),
  path: text(/^\/[\x21-\x7e]*$/, 'a path that begins with /', 1024)
    .default('/')
    .describe('The path of the `http` probe.'),
  command: program
    .nullable()
    .default(null)
    .describe('The absolute path and the arguments of the `command` probe.'),
  intervalMs: milliseconds(100, 3600 * second)
    .default(1000)
    .describe('The interval between probes.'),
  timeoutMs: milliseconds(10, 600 * second)
    .default(1000)
    .describe('How long a probe may take.'),
  migrationThreshold: integer({ min: 1, max: 1000, unit: 'probes' })
    .default(3)
    .describe('Consecutive failed probes before Falcon acts.'),
  restarts: integer({ min: 0, max: 1000, unit: 'boots' })
    .default(0)
    .describe(
      'How often the VM may be rebooted within `failureTimeoutMs` because no guest passes the probe.',
    ),
  failureTimeoutMs: milliseconds(second, 30 * day)
    .default(600 * second)
    .describe('The window in which `restarts` are counted.'),
});

export const guardSchema = z.strictObject({
  hardware: z.boolean().default(true).describe("Act on hardware errors that the host's kernel reports."),
  links: list(interfaceName, { min: 0, max: 64 })
    .default([])
    .describe('Network interfaces of the host. If one loses its link, leadership moves to another member.'),
  correctedMax: integer({ min: 1, max: 1_000_000, unit: 'errors' })
    .default(10)
    .describe('This many corrected errors within `correctedWindowMs` count as an uncorrected one.'),
  correctedWindowMs: milliseconds(second, 365 * day)
    .default(day)
    .describe('The window in which corrected errors are counted.'),
  logSlowMs: milliseconds(10, 600 * second)
    .default(1000)
    .describe("The log's disk counts as slow if an fsync takes longer."),
  hangMs: milliseconds(500, 3600 * second)
    .optional()
    .meta({
      description: 'QEMU counts as hung if its main loop does not respond for this long.',
      default: defaultBounds.qemuHangMs,
    }),
  volumeHangMs: milliseconds(500, 3600 * second)
    .optional()
    .meta({
      description:
        'A volume with the log or a disk image counts as failed if one small write takes this long.',
      default: defaultBounds.volumeHangMs,
    }),
  lanProbe: z.boolean().optional().meta({
    description:
      "Test each member's link to the VM's LAN. The probe uses one MAC address per member and NIC; turn it off if switch ports allow no others.",
    default: true,
  }),
  silentMs: milliseconds(100, 3600 * second)
    .default(5000)
    .describe('A service counts as hung if it owes a response for this long and responds to no client.'),
  notify: program
    .nullable()
    .default(null)
    .describe(
      'The absolute path and the arguments of a program to run for [events](../operating/monitoring.md#notifications).',
    ),
  service: serviceSchema.prefault({}).describe('An active probe of the service.'),
});

export type GuardConfig = Parsed<typeof guardSchema>;

export function checkGuard({ service, notify }: GuardConfig): void {
  if (service.probe === 'command' && service.command === null)
    invalid('guard.service.command', 'must name a program for the probe "command"', service.command);
  for (const [path, words] of [
    ['guard.service.command[0]', service.command],
    ['guard.notify[0]', notify],
  ] as const)
    if (words !== null && !isAbsolute(words[0] ?? '')) invalid(path, 'must be an absolute path', words[0]);
}

/** The `output` section of the configuration: when output is released, and how it is compared. */
import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { releaseModes } from '../../lib/release-mode.js';
import { integer, list, milliseconds, tcpPort, text } from '../fields.js';
import { invalid, parse, type Parsed } from '../schema.js';

const KiB = 1024;
const second = 1000;

const portRuleSchema = z.strictObject({
  port: tcpPort.describe("The guest's port."),
  release: z.enum(releaseModes).describe('The release mode of output from that port.'),
});

const maskSchema = z.strictObject({
  start: text(/^[\s\S]+$/, 'some text', bounds.outputMaskStartMaxBytes).describe(
    'The text that precedes the bytes.',
  ),
  bytes: integer({ min: 1, max: bounds.outputMaskMaxBytes, unit: 'bytes' }).describe(
    'How many bytes after `start` may differ.',
  ),
});

const portMasksSchema = z.strictObject({
  port: tcpPort.describe("The guest's port."),
  mask: list(maskSchema, { min: 1, max: bounds.outputMasksMax }).describe('The masks of that port.'),
});

export const outputSchema = z.strictObject({
  release: z
    .enum(releaseModes)
    .default('immediate')
    .describe(
      'When output is [released](../concepts/output-modes.md). `immediate`: at once. `compared`: when a backup has produced the same bytes or holds a checkpoint that covers them. `synchronised`: when a backup holds such a checkpoint. `falcon init` writes `compared` for a VM.',
    ),
  ports: list(portRuleSchema, { min: 0, max: 64 })
    .default([])
    .describe(
      'Ports with another release mode, like `{ "port": 514, "release": "immediate" }`. Not with `release` `immediate`.',
    ),
  whenUnprotected: z
    .enum(['serve', 'hold'])
    .optional()
    .describe(
      'What happens to output [while no backup is in sync](../concepts/protection.md#when-no-backup-is-in-sync). Absent: `serve`. `hold` needs two nodes with guests, and a release mode other than `immediate`.',
    ),
  queueBytes: integer({ min: 64, max: 16 * KiB, unit: 'bytes' })
    .default(4096)
    .describe("Bytes of a connection's output that go into one hash."),
  compareEvery: integer({ min: 1, max: 1024, unit: 'hashes' })
    .default(16)
    .describe('Hashes of a connection between two checks.'),
  checkMs: milliseconds(10, 3600 * second)
    .default(1000)
    .describe('New output is checked after this long at the latest.'),
  waitMs: milliseconds(10, 30 * second)
    .default(2000)
    .describe('How long a check waits for a lagging guest.'),
  masks: list(portMasksSchema, { min: 0, max: 64 })
    .default([])
    .describe('Output that [may differ](../concepts/output-modes.md#masks) between guests.'),
  primaryDiverged: z
    .enum(['heal-backups', 'transfer-leadership'])
    .default('heal-backups')
    .describe(
      'What a primary does when a majority contradicts its output: resync the backups, or hand over to one.',
    ),
});

export type OutputConfig = Parsed<typeof outputSchema>;

export const defaultOutput: OutputConfig = parse(outputSchema, {});

export function checkOutput(output: OutputConfig): void {
  checkMasks(output);
  if (output.release === 'immediate' && output.ports.length > 0)
    invalid('output.ports', 'needs output.release compared or synchronised', output.ports);
  for (const [i, { port }] of output.ports.entries()) {
    const first = output.ports.findIndex((one) => one.port === port);
    if (first !== i) invalid(`output.ports[${i}].port`, `is the same as in output.ports[${first}]`, port);
  }
}

function checkMasks(output: OutputConfig): void {
  const ports = new Map<number, number>();
  for (const [i, { port, mask }] of output.masks.entries()) {
    const other = ports.get(port);
    if (other !== undefined)
      invalid(`output.masks[${i}].port`, `is the same as in output.masks[${other}]`, port);
    ports.set(port, i);
    for (const [j, { start }] of mask.entries()) {
      if (Buffer.byteLength(start) > bounds.outputMaskStartMaxBytes)
        invalid(
          `output.masks[${i}].mask[${j}].start`,
          `must have at most ${bounds.outputMaskStartMaxBytes} bytes`,
          start,
        );
    }
  }
}

/** The `placement` section of the configuration, and `nodes[].priority`. */
import * as z from 'zod';

import type { PlacementOptions } from '../../guest/leader-placement.js';
import type { NodeConfig } from './cluster-config.js';
import { integer, milliseconds } from '../fields.js';
import { invalid, type Parsed } from '../schema.js';

const second = 1000;
const day = 24 * 3600 * second;
const percent = integer({ min: 1, max: 100, unit: 'percent' });

export const placementSchema = z.strictObject({
  sustainMs: milliseconds(second, day)
    .default(60 * second)
    .describe('How long a backup must suit better without a break. Each replica adds up to half at random.'),
  cooldownMs: milliseconds(second, 30 * day)
    .default(300 * second)
    .describe('How long a primary stays after its election, and after a transfer that failed.'),
  load: z
    .strictObject({
      highPercent: percent.default(80).describe('The primary leaves a host with at least this CPU load.'),
      lowPercent: percent.default(50).describe('Leadership moves only to a host with at most this CPU load.'),
    })
    .optional()
    .describe("CPU use by everything but this VM's replica. Absent: load does not count."),
});

interface Sections {
  readonly placement?: Parsed<typeof placementSchema> | undefined;
  readonly nodes: readonly NodeConfig[];
}

/** null: leader placement is off. */
export function placementOf({ placement, nodes }: Sections): PlacementOptions | null {
  if (placement === undefined && nodes.every(({ priority }) => priority === undefined)) return null;
  const { sustainMs, cooldownMs, load = null } = placement ?? placementSchema.parse({});
  return { sustainMs, cooldownMs, load };
}

export function checkPlacement({ placement, nodes }: Sections): void {
  const load = placement?.load;
  if (load !== undefined && load.lowPercent >= load.highPercent)
    invalid('placement.load.lowPercent', 'must be less than placement.load.highPercent', load.lowPercent);
  for (const [i, { vm, priority = 0 }] of nodes.entries())
    if (!vm && priority > 0) invalid(`nodes[${i}].priority`, 'must be 0 for a witness', priority);
}

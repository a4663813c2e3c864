/** The `membership` section of falcon.json. It appears with the first change of the members, and only Falcon writes it. */
import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { nodeSchema } from './cluster-config.js';
import { integer, list, lowerCaseName } from '../fields.js';
import { invalid, type Parsed } from '../schema.js';

const counter = integer({ min: 0, max: Number.MAX_SAFE_INTEGER });

const formerSchema = nodeSchema.pick({ name: true, address: true, port: true, netns: true, ssh: true });

export type FormerNode = Parsed<typeof formerSchema>;

export const membershipSchema = z.strictObject({
  recoveries: counter.describe('How often `falcon recover` has replaced the members.'),
  view: counter.describe('The view of the last change.'),
  count: counter.describe('The number of the last change.'),
  retired: counter.describe('The highest incarnation of a removed member.'),
  ids: z
    .record(lowerCaseName, integer({ min: 0, max: bounds.nodesMax - 1 }))
    .describe("Each node's id in the log, by its name."),
  learner: lowerCaseName.nullable().describe('The node that is joining, and does not vote yet.'),
  former: list(formerSchema, { min: 0, max: bounds.formerMembersMax }).describe(
    'Where the last removed members were.',
  ),
});

export function checkMembership(
  { ids, learner }: Parsed<typeof membershipSchema>,
  nodes: readonly { readonly name: string }[],
): void {
  const names = nodes.map(({ name }) => name);
  const listed = Object.keys(ids);
  if (listed.length !== names.length || !listed.every((name) => names.includes(name)))
    invalid('nodes', `must be ${listed.join(', ')}: falcon member add and remove change them`);
  if (new Set(Object.values(ids)).size !== listed.length) invalid('membership.ids', 'must differ');
  if (learner !== null && (!names.includes(learner) || names.length === 1))
    invalid('membership.learner', 'must be one of several nodes', learner);
}

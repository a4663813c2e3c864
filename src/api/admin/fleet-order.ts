/** What an operator may ask of the manager of a fleet. */
import * as z from 'zod';

import { providers, scopeKinds } from '../../fleet/types.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { parseJson } from '../../lib/json.js';
import { parseConfig } from '../config/config.js';
import { clusterName, integer, ipv4Address, list, lowerCaseName, text } from '../fields.js';
import { valueHidden } from '../schema.js';

const memoryMiB = integer({ min: 1, max: 64 * 1024 * 1024, unit: 'MiB' });
const amount = integer({ min: 0, max: 2 ** 40 });
const capacity = z.strictObject({ cpus: amount, vcpus: amount, diskMiB: amount });
export const needsSchema = z.strictObject({
  stagingMiB: amount,
  resyncMiB: amount,
  cpus: amount,
  diskMiB: amount,
});
const scope = z.strictObject({ kind: z.enum(scopeKinds), name: lowerCaseName }).nullable();

const password = z.custom<string>(
  (given) => typeof given === 'string' && /^[\x20-\x7e]{1,256}$/.test(given),
  {
    error: 'must be 1 to 256 characters of printable ASCII',
    params: valueHidden,
  },
);

/** As text, so that a later version of the file passes members that do not read it. */
const home = z.string('must be a falcon.json').superRefine((given, context) => {
  const refuse = (message: string): void =>
    context.addIssue({ code: 'custom', message, params: valueHidden });
  try {
    if (parseConfig(parseJson(given)).nodes.length !== 1) refuse('must have one node');
  } catch (error) {
    refuse(`must be a falcon.json: ${messageOf(error)}`);
  }
});

export const hostSchema = z.strictObject({
  name: lowerCaseName,
  zone: lowerCaseName.default('default'),
  cluster: lowerCaseName.default('default'),
  rack: lowerCaseName.nullable().default(null),
  provider: z.enum(providers).default('kvm'),
  reach: text(/./, 'how the host is reached', 4096),
  address: ipv4Address,
  power: text(/./, 'the URL of a BMC', 512).nullable().default(null),
  password: password.nullable().default(null),
  memoryMiB,
  capacity: capacity.optional(),
});

const vm = z.strictObject({
  name: lowerCaseName,
  cluster: clusterName,
  memoryMiB,
  needs: needsSchema.optional(),
  spread: z.enum(['rack', 'zone']).default('rack'),
  home: home.nullable().default(null),
  members: list(z.strictObject({ node: lowerCaseName, host: lowerCaseName }), {
    min: 1,
    max: bounds.nodesMax,
  }),
});

export const orderSchema = z.discriminatedUnion('type', [
  z.strictObject({ type: z.literal('add-host'), host: hostSchema }),
  z.strictObject({ type: z.literal('remove-host'), host: lowerCaseName }),
  z.strictObject({ type: z.literal('add-vm'), vm }),
  z.strictObject({ type: z.literal('remove-vm'), vm: lowerCaseName }),
  z.strictObject({ type: z.literal('switch'), scope, on: z.boolean() }),
  z.strictObject({
    type: z.literal('set'),
    scope,
    name: text(/^[a-z.]+$/, 'the name of a setting', 64),
    value: z.number().nullable(),
  }),
  z.strictObject({ type: z.literal('maintain'), host: lowerCaseName, on: z.boolean() }),
]);

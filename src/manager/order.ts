/** Checks what an operator asks of the manager, to the last field, before it gets into the log of all members. */
import { checkClusterName, parseConfig, sshDestination } from '../api/config.js';
import {
  boolean,
  integer,
  invalid,
  isRecord,
  list,
  nullable,
  object,
  oneOf,
  text,
  withDefault,
} from '../api/schema.js';
import type { Check } from '../api/schema.js';
import { file, ipv4Address, lowerCaseName } from '../api/vm-config.js';
import { providers, scopeKinds } from '../fleet/types.js';
import type { HostSpec, Order, Provider } from '../fleet/types.js';
import { bounds } from '../lib/bounds.js';
import { checkPowerUrl } from './controls.js';
import { seal } from './seal.js';

const memoryMiB = integer({ min: 1, max: 64 * 1024 * 1024, unit: 'MiB' });
const scope = nullable(object({ kind: oneOf(scopeKinds), name: lowerCaseName }));
const number: Check<number> = (value, path) =>
  typeof value === 'number' && Number.isFinite(value) ? value : invalid(path, 'must be a number', value);
/** What is wrong with it is not shown. */
const passwordText: Check<string> = (value, path) =>
  typeof value === 'string' && /^[\x20-\x7e]{1,256}$/.test(value)
    ? value
    : invalid(path, 'must be 1 to 256 characters of printable ASCII');

/** As text, so that a later version of the file passes members that do not read it. */
const home: Check<string> = (value, path) => {
  if (typeof value !== 'string') return invalid(path, 'must be a falcon.json', value);
  if (parseConfig(JSON.parse(value)).nodes.length !== 1) return invalid(path, 'must have one node');
  return value;
};

/** How hosts of each kind are reached. */
const reachOf: { readonly [Kind in Provider]: Check<string> } = { kvm: sshDestination, simulator: file };

const hostFields = object({
  name: lowerCaseName,
  zone: withDefault(lowerCaseName, 'default'),
  cluster: withDefault(lowerCaseName, 'default'),
  rack: withDefault(nullable(lowerCaseName), null),
  provider: withDefault(oneOf(providers), 'kvm'),
  reach: text(/./, 'how the host is reached', 4096),
  address: ipv4Address,
  power: withDefault(nullable(text(/./, 'the URL of a power control', 512)), null),
  password: withDefault(nullable(passwordText), null),
  memoryMiB,
});

const place = object({ node: lowerCaseName, host: lowerCaseName });

const orderFields: { readonly [Type in Order['type']]: Check<unknown> } = {
  'add-host': object({ type: oneOf(['add-host']), host: hostFields }),
  'remove-host': object({ type: oneOf(['remove-host']), host: lowerCaseName }),
  'add-vm': object({
    type: oneOf(['add-vm']),
    vm: object({
      name: lowerCaseName,
      cluster: checkClusterName,
      memoryMiB,
      spread: withDefault(oneOf(['rack', 'zone']), 'rack'),
      home: withDefault(nullable(home), null),
      members: list(place, { min: 1, max: bounds.nodesMax }),
    }),
  }),
  'remove-vm': object({ type: oneOf(['remove-vm']), vm: lowerCaseName }),
  switch: object({ type: oneOf(['switch']), scope, on: boolean() }),
  set: object({
    type: oneOf(['set']),
    scope,
    name: text(/^[a-z.]+$/, 'the name of a setting', 64),
    value: nullable(number),
  }),
  maintain: object({ type: oneOf(['maintain']), host: lowerCaseName, on: boolean() }),
};

/** Errors: CONFIG_INVALID with the path of what is wrong, REQUEST_INVALID. */
export function orderOf(value: unknown, secret: Uint8Array): Order {
  const type = isRecord(value) ? value['type'] : undefined;
  if (typeof type !== 'string' || !Object.hasOwn(orderFields, type))
    invalid('order.type', `must be ${Object.keys(orderFields).join(' or ')}`, type);
  const order = orderFields[type as Order['type']](value, 'order') as Order;
  return order.type === 'add-host' ? { ...order, host: checkedHost(order.host, secret) } : order;
}

/** Its password goes no further than here. */
function checkedHost(host: HostSpec, secret: Uint8Array): HostSpec {
  const { name, rack, provider, reach, power, password } = host;
  if (power !== null) checkPowerUrl(power);
  reachOf[provider](reach, 'order.host.reach');
  return { ...host, rack: rack ?? name, password: password === null ? null : seal(secret, password) };
}

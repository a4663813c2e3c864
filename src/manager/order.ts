/** Completes the checks of an operator's order, and seals its password, before it gets into the log of all members. */
import type { z } from 'zod';

import { AllowedPaths } from '../api/host/allowed-paths.js';
import { file, sshDestination } from '../api/fields.js';
import type { hostSchema, orderSchema } from '../api/admin/fleet-order.js';
import { parse, type Parsed } from '../api/schema.js';
import type { HostSpec, Order, Provider } from '../fleet/types.js';
import { checkPowerUrl, powerUrl } from './controls.js';
import { seal } from './seal.js';

/** How hosts of each kind are reached. */
const reachOf: { readonly [Kind in Provider]: z.ZodString } = { kvm: sshDestination, simulator: file };

/** Errors: CONFIG_INVALID with the path of what is wrong, REQUEST_INVALID, HOST_RESTRICTED. */
export function orderOf(order: Parsed<typeof orderSchema>, secret: Uint8Array): Order {
  return order.type === 'add-host' ? { ...order, host: checkedHost(order.host, secret) } : order;
}

/** Its password goes no further than here. */
export function checkedHost(host: Parsed<typeof hostSchema>, secret: Uint8Array): HostSpec {
  const { name, rack, provider, reach, power, password } = host;
  if (power !== null) checkPowerUrl(power);
  parse(reachOf[provider], reach, 'order.host.reach');
  // The manager reads and rewrites that file.
  const isSimulated =
    provider === 'simulator' || (power !== null && powerUrl(power).protocol === 'simulator:');
  if (isSimulated) AllowedPaths.read()?.require({ field: 'order.host.reach', path: reach });
  return { ...host, rack: rack ?? name, password: password === null ? null : seal(secret, password) };
}

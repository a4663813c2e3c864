/** Which fleet a command is about, and how its manager is asked. */
import { randomUUID } from 'node:crypto';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import type { FleetStatus } from '../api/fleet.js';
import type { AdminMethod } from '../api/protocol.js';
import { isRecord } from '../api/schema.js';
import { openCluster } from '../hosts/open-cluster.js';
import type { OpenCluster } from '../hosts/open-cluster.js';
import { hostedClusters } from '../hosts/unit.js';
import type { Order, Scope, ScopeKind } from '../fleet/types.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { monotonicMs, sleep } from '../lib/time.js';
import type { Options, OptionSpecs } from './command.js';
import { fetchAll, primaryOf, refuseSilence } from './replicas.js';

export const fleetOption = {
  fleet: {
    type: 'string',
    value: 'DIR',
    help: "the manager's cluster directory [FALCON_FLEET, or the one in /var/lib/falcon]",
  },
} as const satisfies OptionSpecs;

export const scopeOptions = {
  zone: { type: 'string', value: 'NAME', help: 'for the hosts of this zone' },
  cluster: { type: 'string', value: 'NAME', help: 'for the hosts of this cluster' },
  host: { type: 'string', value: 'NAME', help: 'for this host' },
} as const satisfies OptionSpecs;

/** Errors: USAGE. */
export function scopeOf(options: Options): Scope {
  const given = (['zone', 'cluster', 'host'] as const).flatMap((kind: ScopeKind) => {
    const name = options.value(kind);
    return name === null ? [] : [{ kind, name }];
  });
  if (given.length > 1) throw new FalconError('USAGE', '--zone, --cluster or --host, not several');
  return given[0] ?? null;
}

/** Errors: USAGE if it is not clear which one, those of openCluster. */
export function openFleet(options: Options): OpenCluster {
  const named = options.value('fleet') ?? process.env['FALCON_FLEET'] ?? '';
  if (named !== '') return managing(openCluster(named), named);
  const found = existsSync(hostedClusters) ? readdirSync(hostedClusters).filter(isFleet) : [];
  const [only, ...others] = found;
  if (only === undefined || others.length > 0)
    throw new FalconError(
      'USAGE',
      `which fleet? --fleet DIR or FALCON_FLEET names the directory of its manager${others.length > 0 ? ` (here are ${found.join(', ')})` : ''}`,
    );
  return openCluster(join(hostedClusters, only));
}

function managing(place: OpenCluster, directory: string): OpenCluster {
  if (!place.config.fleet)
    throw new FalconError('USAGE', `${directory} is the directory of a VM, not of a fleet's manager`);
  return place;
}

function isFleet(name: string): boolean {
  const path = join(hostedClusters, name, 'falcon.json');
  if (name.startsWith('.') || !existsSync(path)) return false;
  try {
    const config: unknown = JSON.parse(readFileSync(path, 'utf8'));
    return isRecord(config) && config['fleet'] === true;
  } catch {
    return false;
  }
}

/** Asks whoever manages the fleet now. Errors: NOT_PRIMARY if nobody does for a while, DAEMON_UNREACHABLE, and what it answers. */
export async function askManager(
  fleet: OpenCluster,
  method: AdminMethod,
  params: unknown = {},
  timeoutMs: number = bounds.adminSlowMs,
): Promise<unknown> {
  const until = monotonicMs() + bounds.adminTransferMs;
  for (;;) {
    const rows = await fetchAll(fleet);
    refuseSilence(fleet, rows);
    const primary = primaryOf(rows);
    try {
      if (primary === null) throw new FalconError('NOT_PRIMARY', 'nobody manages the fleet now');
      return await fleet.host(primary.node).ask(method, params, { timeoutMs });
    } catch (error) {
      const { code } = asFalconError(error);
      const passes = ['NOT_PRIMARY', 'LEADERSHIP_LOST', 'DAEMON_TIMEOUT', 'DAEMON_UNREACHABLE'].includes(
        code,
      );
      if (!passes || monotonicMs() >= until) throw error;
    }
    await sleep(bounds.pollMs);
  }
}

/** Carried out once, however often it has to be sent. Errors: CHANGE_REFUSED with the reason. */
export async function orderFleet(fleet: OpenCluster, order: Order): Promise<void> {
  await askManager(fleet, 'fleet-order', { id: randomUUID(), order });
}

export async function fleetStatus(fleet: OpenCluster): Promise<FleetStatus> {
  return (await askManager(fleet, 'fleet')) as FleetStatus;
}

/** Which fleet a command is about. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { isRecord } from '../api/schema.js';
import type { Scope, ScopeKind } from '../fleet/types.js';
import { openCluster, type OpenCluster } from '../hosts/open-cluster.js';
import { hostedClusters } from '../hosts/unit.js';
import { FalconError } from '../lib/errors.js';
import type { Options, OptionSpecs } from './command.js';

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

/**
 * Fencing tokens. Each order of a fleet's manager carries the position of its log entry. An order that is
 * older than one this machine has seen from the same manager comes from a deposed primary. Each manager has
 * its own sequence, since a recreated fleet starts at its first view.
 */
import { existsSync, mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { isRecord } from '../api/schema.js';
import type { Token } from '../fleet/types.js';
import { FalconError } from '../lib/errors.js';
import { replaceFile } from '../lib/forced-file.js';
import { hostedClusters } from './unit.js';

const ordersFolder = join(hostedClusters, '.orders');

/** `manager`: the name of its own cluster. */
export interface ManagerToken extends Token {
  readonly manager: string;
}

/** About the VM of `cluster`. Remembered before anything is done. Errors: REQUEST_INVALID, MEMBER_REFUSED. */
export function obey(cluster: string, token: unknown, folder = ordersFolder): void {
  const { manager, view, op } = isRecord(token) ? token : {};
  const isNamed = typeof manager === 'string' && /^[a-z0-9-]+$/.test(manager);
  if (!isNamed || !Number.isSafeInteger(view) || !Number.isSafeInteger(op))
    throw new FalconError('REQUEST_INVALID', 'an order without the entry that it comes from');
  const path = join(folder, `${cluster}.${manager}`);
  const [lastView = 0, lastOp = 0] = existsSync(path)
    ? readFileSync(path, 'utf8').split('.').map(Number)
    : [];
  const isOlder = Number(view) < lastView || (view === lastView && Number(op) < lastOp);
  if (isOlder)
    throw new FalconError(
      'MEMBER_REFUSED',
      `an order of entry ${String(view)}.${String(op)} comes late: ${lastView}.${lastOp} was here`,
    );
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  replaceFile(path, `${String(view)}.${String(op)}`);
}

/** The state of each VM known on this machine. */
import { verdictOf } from '../../api/admin/protection.js';
import { isHeard, type StatusRow } from '../../api/admin/status.js';
import type { Verdict } from '../../guest/verdict.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { asFalconError } from '../../lib/errors.js';
import { type KnownVm, knownVms } from '../known-vms.js';
import { answered, fetchAll, verdictBearer } from '../replicas.js';
import { hostTolerance } from './host-tolerance.js';
import { readStandby } from './standby.js';

/** `down`: no replica runs. `unknown`: those that would know could not be asked. `invalid`: see `error`. */
export type VmState =
  | 'serving'
  | NonNullable<Verdict<string>['outage']>
  | 'no-primary'
  | 'down'
  | 'standby'
  | 'replaced'
  | 'unknown'
  | 'invalid';

export interface ListedVm extends KnownVm {
  readonly state: VmState;
  /** Host failures that it tolerates now; null: it does not serve. */
  readonly tolerated: number | null;
  readonly replicas: { readonly answering: number; readonly configured: number } | null;
  readonly address: string | null;
  readonly error: { readonly code: string; readonly message: string } | null;
}

export function listVms(): Promise<ListedVm[]> {
  return Promise.all(knownVms().map(inspectVm));
}

export async function inspectVm(vm: KnownVm): Promise<ListedVm> {
  try {
    const place = openCluster(vm.directory);
    const rows = await fetchAll(place);
    const primary = await verdictBearer(place, rows);
    const verdict = primary && verdictOf(primary);
    const isStandby = answered(rows).length === 0 && (await readStandby(place, rows)) !== null;
    return {
      ...vm,
      state: isStandby ? 'standby' : verdict === null ? stateWithoutPrimary(rows) : stateUnder(verdict),
      tolerated: verdict?.serving === true ? hostTolerance(place.config, rows, verdict).tolerated : null,
      replicas: { answering: answered(rows).length, configured: rows.length },
      address: place.config.vm.kind === 'qemu' ? place.config.vm.address : null,
      error: null,
    };
  } catch (error) {
    const { code, message } = asFalconError(error);
    return {
      ...vm,
      state: 'invalid',
      tolerated: null,
      replicas: null,
      address: null,
      error: { code, message },
    };
  }
}

function stateUnder({ isolation, outage }: Verdict<string>): VmState {
  return isolation?.replacedBy == null ? (outage ?? 'serving') : 'replaced';
}

function stateWithoutPrimary(rows: readonly StatusRow[]): VmState {
  if (
    answered(rows).some(({ peers, primary }) => peers.some((peer) => peer.name === primary && isHeard(peer)))
  )
    return 'unknown';
  if (answered(rows).length > 0) return 'no-primary';
  return rows.every((row) => 'error' in row && row.error.code === 'DAEMON_UNREACHABLE') ? 'down' : 'unknown';
}

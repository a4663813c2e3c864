/** A restored VM has the addresses and the identity of its original. The two must not run on one network unnoticed. */
import { join } from 'node:path';

import * as z from 'zod';

import { type ClusterPlace, loadConfig } from '../../api/directory/cluster.js';
import { usesNamespaces } from '../../api/host/lifecycle.js';
import { holderThere } from '../../hosts/delivery.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';
import { readRecord, replaceFile } from '../../lib/forced-file.js';
import { knownVms } from '../known-vms.js';
import { inspectVm, type ListedVm, type VmState } from '../observe/list.js';
import type { Output } from '../output.js';
import { answered, fetchAll } from '../replicas.js';

const originSchema = z.object({
  /** The cluster that the backup was taken of. */
  from: z.string(),
  /** An operator has allowed it to run beside that one. */
  allowTwin: z.boolean(),
});
type Origin = z.infer<typeof originSchema>;

const originFile = 'restored.json';

const off: readonly VmState[] = ['down', 'stopped', 'standby', 'replaced'];
const uncertain: readonly VmState[] = ['unknown', 'invalid'];

export function writeOrigin(directory: string, origin: Origin): void {
  replaceFile(join(directory, originFile), `${JSON.stringify(origin)}\n`);
}

export function originOf(directory: string): Origin | null {
  return readRecord(
    join(directory, originFile),
    (value): value is Origin => originSchema.safeParse(value).success,
  );
}

/** Of the VMs known here: its original, its restored copies, and other copies of its original, unless they are off. */
export async function findTwins({ directory, config }: ClusterPlace): Promise<ListedVm[]> {
  const own = originOf(directory);
  if (own?.allowTwin === true) return [];
  const related = knownVms().filter((vm) => {
    if (vm.cluster === config.cluster) return false;
    if (vm.cluster === own?.from) return true;
    const other = originOrNull(vm.directory);
    return other?.allowTwin === false && [config.cluster, own?.from].includes(other.from);
  });
  return (await Promise.all(related.map(inspectVm))).filter(({ state }) => !off.includes(state));
}

/** Another VM's damaged file must not keep this one from starting. */
function originOrNull(directory: string): Origin | null {
  try {
    return originOf(directory);
  } catch {
    return null;
  }
}

export function twinText({ cluster, directory, state }: ListedVm): string {
  return `${cluster} in ${directory} is the same VM, and ${uncertain.includes(state) ? 'may be' : 'is'} running`;
}

/** Before a standby is promoted. Separate networks are no excuse then: both would take writes. Errors: TWIN_RUNNING. */
export async function refuseRunningOriginal(place: ClusterPlace): Promise<void> {
  const from = originOf(place.directory)?.from;
  const original = (await findTwins(place)).find(
    ({ cluster, state }) => cluster === from && !uncertain.includes(state),
  );
  if (original !== undefined)
    throw new FalconError('TWIN_RUNNING', `${twinText(original)}; stop it first, or pass --allow-twin`);
}

/** Before a VM starts. Network namespaces isolate it, so a twin is then only reported. Errors: TWIN_RUNNING. */
export async function refuseTwin(place: OpenCluster, allow: boolean, output: Output): Promise<void> {
  const own = originOf(place.directory);
  if (allow && own !== null) writeOrigin(place.directory, { ...own, allowTwin: true });
  if (allow || own?.allowTwin === true) return;
  const twins = await findTwins(place);
  if (own === null && twins.length === 0) return;
  if (answered(await fetchAll(place)).some(({ guest }) => guest.state !== 'none' && guest.state !== 'lost'))
    return;
  const remedy = 'stop it first, or pass --allow-twin';
  for (const twin of twins) {
    if (uncertain.includes(twin.state)) output.say(`warning: ${twinText(twin)}`);
    else if (usesNamespaces(place.config) || usesNamespaces(loadConfig(twin.directory)))
      output.say(`warning: ${twinText(twin)}; the two are on separate networks`);
    else throw new FalconError('TWIN_RUNNING', `${twinText(twin)}; ${remedy}`);
  }
  const holder = own === null ? null : await addressHolder(place, output);
  if (holder !== null) throw new FalconError('TWIN_RUNNING', `${holder}; ${remedy}`);
}

/** Finds a twin that is not known here, by the VM's address on the hosts' network. */
async function addressHolder(
  { config: { vm, nodes } }: ClusterPlace,
  output: Output,
): Promise<string | null> {
  const probes = nodes.flatMap(({ ssh, bridges: [bridge] }) =>
    ssh === null || bridge === undefined ? [] : [holderThere(ssh, { bridge, address: vm.address })],
  );
  const outcomes = await Promise.allSettled(probes);
  const macs = outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []));
  if (probes.length > 0 && macs.length === 0)
    output.say(`warning: no host could check whether ${vm.address} is in use`);
  const mac = macs.find((found) => found !== null);
  return mac === undefined ? null : `${mac} answers for ${vm.address}`;
}

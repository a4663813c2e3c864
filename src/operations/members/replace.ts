/** Putting an empty host in the place of a member. */
import { existsSync, mkdirSync, renameSync } from 'node:fs';

import { realFileSystem } from '../../adapters/file-system.js';
import { createHardState, readmittedState } from '../../adapters/hard-state.js';
import { nodeNamed, nodePaths, replacedConfig } from '../../api/directory/cluster.js';
import { findDaemon } from '../../api/host/lifecycle.js';
import { isRunning, memberIn, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { deliver, handOver } from '../../hosts/delivery.js';
import { openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { confirmLock } from '../../hosts/vm-lock.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import { falconCommand } from '../../lib/shell.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import { rehearseMember } from '../check/rehearsal.js';
import { requirePassed, type Rehearsing } from '../check/verdict.js';
import { stopReplica } from '../lifecycle/leaving.js';
import { findReplacement } from '../create/machines.js';
import { placesOf } from '../observe/host-tolerance.js';
import { updateOwnConfig } from '../config-update.js';
import { findAll, learnConfig, sayMoved } from '../moved.js';
import { requireCurrentSecret } from '../lifecycle/secret.js';
import type { Output } from '../output.js';
import { commitReplacement, type Survivors, tellBackups } from './replacement.js';
import { answered, fetchAll, primaryOf, unreachedReason } from '../replicas.js';

export interface ReplaceParams extends Rehearsing {
  readonly node: string;
  /** The new machine as `HOST[=ADDRESS]`; null: the one that the member was on. */
  readonly host: string | null;
  /** The new host's address; null: that of `host`, or the old one. */
  readonly address: string | null;
  /** Stop the member first, if it runs. */
  readonly stop: boolean;
  /** Start the new member. */
  readonly start: boolean;
}

/**
 * May be run again after an interruption.
 * Errors: ALREADY_RUNNING, MEMBER_REFUSED, CHANGE_REFUSED, CLUSTER_EXISTS, CPU_MISMATCH, HOST_UNREACHABLE.
 */
export async function replaceMember(directory: string, params: ReplaceParams, output: Output): Promise<void> {
  const looked = await findAll(openCluster(directory));
  sayMoved(looked, output);
  const { place, rows } = looked;
  const { node: name, stop: moves } = params;
  nodeNamed(place.config, name);
  if (!moves && findDaemon(place.directory, name) !== null)
    throw new FalconError('ALREADY_RUNNING', `${name} is running; stop it, or pass --stop`);
  if (!moves && answered(rows).some((row) => row.node === name))
    throw new FalconError('ALREADY_RUNNING', `${name} still responds; stop it, or pass --stop`);
  const primary = whoServes(rows);
  await requireCurrentSecret(place, primary.node);
  const known = await learnConfig(place, primary.node, output);
  const before = nodeNamed(known, name);
  const host = params.host ?? before.ssh;
  const others = placesOf(rows.filter(({ node }) => node !== name));
  const machine = host === null ? null : await findReplacement(known, before, host, others);
  const address = params.address ?? machine?.address ?? before.address;
  if (before.netns !== null && address !== before.address)
    throw new FalconError(
      'USAGE',
      `${name} is a network namespace of this machine: its address cannot change`,
    );
  const port = machine?.port ?? before.port;
  // Those of another host must not stay, even if its address does.
  const isOther = machine !== null && machine.ssh !== before.ssh && before.fallbacks !== undefined;
  const fallbacks = machine?.fallbacks?.filter((one) => one !== address) ?? (isOther ? [] : undefined);
  const now = {
    ...{ address, port, incarnation: before.incarnation + 1, ssh: machine?.ssh ?? null },
    ...(fallbacks && { fallbacks: [...fallbacks] }),
  };
  const config = replacedConfig(known, name, now);
  const reports = await rehearseMember(place, config, name, primary.cpu ?? null);
  requirePassed(reports, { ...params, refusal: 'CHANGE_REFUSED' }, output);
  if (params.check === true) return output.out(`${name} can be replaced`);
  const ended = moves && (await endFirst(place, name, output));
  let survivors: Survivors;
  try {
    survivors = await othersServe(place, name, ended ? boundsOf(place).adminSlowMs : 0);
    // First the other members, which refuse the old host from then on. The primary refuses the change while
    // that host is connected.
    await commitReplacement(place, survivors.primary, { node: name, ...now });
  } catch (error) {
    if (ended && (await place.host(name).start())) output.say(`${name} runs again where it was`);
    throw error;
  }
  await tellBackups(place, survivors.backups, { node: name, ...now }, output);
  if (!moves) await endOrphan(place, rows, name, output);
  await updateOwnConfig(place.directory, () => config);
  await confirmLock();
  const paths = nodePaths(place.directory, name);
  if (existsSync(paths.directory))
    renameSync(paths.directory, `${paths.directory}.replaced-${before.incarnation}`);
  mkdirSync(paths.wal, { recursive: true, mode: 0o700 });
  const identity = { cluster: config.cluster, node: name };
  createHardState(realFileSystem, paths.directory, identity, readmittedState(survivors.primary.view));
  const renewed = [nodeNamed(config, name)];
  await deliver({ directory: place.directory, config }, renewed);
  await handOver({ directory: place.directory, config }, renewed);
  output.out(
    `${name} is incarnation ${now.incarnation}: ${falconCommand('up', directory, '--node', name)} starts it`,
  );
  if (!params.start) return;
  await openCluster(place.directory).host(name).start();
  output.out(`${name} is starting`);
}

/** A daemon that has died may have left its guest on the old host. */
async function endOrphan(
  place: OpenCluster,
  rows: readonly StatusRow[],
  name: string,
  output: Output,
): Promise<void> {
  if (rows.some((row) => row.node === name && unreachedReason(row) !== null)) return;
  try {
    if ((await place.host(name).fate()).orphan === true) await place.host(name).stop({ when: 'orphan' });
  } catch (error) {
    output.say(`warning: the old host of ${name} may still have a paused QEMU: ${messageOf(error)}`);
  }
}

/**
 * Returns whether it ran. A replica that cannot be stopped, and that no member can reach, is excluded anyway.
 * Errors: those of stopReplica.
 */
async function endFirst(place: OpenCluster, name: string, output: Output): Promise<boolean> {
  try {
    return await stopReplica(place, nodeNamed(place.config, name), output);
  } catch (error) {
    const isMissed = await othersServe(place, name, 0).then(
      ({ primary }) => memberIn(verdictOf(primary), name).standing === 'unreachable',
      () => false,
    );
    if (!isMissed) throw error;
    output.say(`${name} could not be stopped, and is excluded: ${messageOf(error)}`);
    return false;
  }
}

/** `patienceMs`: the successor of a member that has just stopped may have to be elected first. Errors: MEMBER_REFUSED. */
async function othersServe(place: OpenCluster, name: string, patienceMs: number): Promise<Survivors> {
  const until = monotonicMs() + patienceMs;
  for (;;) {
    const rows = await fetchAll(place, name);
    try {
      const primary = whoServes(rows);
      return { primary, backups: answered(rows).filter((row) => row !== primary) };
    } catch (error) {
      if (monotonicMs() >= until) throw error;
      await sleep(boundsOf(place).pollMs);
    }
  }
}

/** The primary, if its guest runs: the new member is synced from it. Errors: MEMBER_REFUSED. */
function whoServes(rows: readonly StatusRow[]): ReplicaStatus {
  const primary = primaryOf(rows);
  const waited = primary?.bootWait?.members ?? [];
  if (waited.length > 0)
    throw new FalconError(
      'MEMBER_REFUSED',
      `the VM waits for ${listed(waited.map((member) => member.name))}; if that replica is lost, discard its state first (falcon boot)`,
    );
  if (primary !== null && verdictOf(primary).outage === 'stopped')
    throw new FalconError(
      'MEMBER_REFUSED',
      'the VM is stopped, so a new member cannot be synced; falcon up starts it',
    );
  if (primary === null || !isRunning(verdictOf(primary)))
    throw new FalconError(
      'MEMBER_REFUSED',
      'no primary is serving, so no member is known to have the newest log',
    );
  return primary;
}

import { existsSync, mkdirSync, renameSync } from 'node:fs';

import { realFileSystem } from '../../adapters/file-system.js';
import { createHardState, readmittedState } from '../../adapters/hard-state.js';
import { nodeNamed, nodePaths, replacedConfig, writeConfig } from '../../api/cluster.js';
import { findDaemon } from '../../api/lifecycle.js';
import { isRunning, memberIn, verdictOf } from '../../api/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/status.js';
import { cpuHostAt } from '../../hosts/cpu-host.js';
import { deliver, handOver } from '../../hosts/delivery.js';
import { openCluster } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError, messageOf } from '../../lib/errors.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import { requireCpu } from '../../operations/cpu-choice.js';
import { stopReplica } from '../../operations/leaving.js';
import { findAll, sayMoved } from '../../operations/moved.js';
import { commitReplacement, tellBackups } from '../../operations/replacement.js';
import type { Survivors } from '../../operations/replacement.js';
import { answered, fetchAll, primaryOf } from '../../operations/replicas.js';
import type { Command, Output } from '../command.js';
import { findReplacement } from '../machines.js';

export const memberReplace: Command = {
  name: 'member replace',
  summary: 'put an empty host in the place of a member whose host or disk is lost',
  about:
    'The member keeps its name and its vote; what it had promised and stored is gone, so the new one fetches the log from\n' +
    'the primary before it votes, and is then made a copy. The old host is not let in again. Start the new one with --start,\n' +
    'or later with `falcon up DIR --node NODE`.\n\n' +
    'With --stop it moves a replica that runs to another host: the old one is ended when the new host is known to take\n' +
    'it, and is started again if that fails. An interrupted replacement can be run again.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'the member' },
    host: {
      type: 'string',
      value: 'HOST[=ADDRESS]',
      help: 'the new machine, as ssh takes it, for replicas on machines of their own [the one that it was on]',
    },
    stop: { type: 'boolean', help: 'end the member first, if it runs' },
    start: { type: 'boolean', help: 'start it there at once, as falcon up --node does' },
    address: { type: 'string', value: 'ADDRESS', help: "the new host's address; without it the old one's" },
  },
  async run(directory, options, output) {
    const looked = await findAll(openCluster(directory));
    sayMoved(looked, output);
    const { place, rows } = looked;
    const name = options.needed('node');
    const moves = options.flag('stop');
    nodeNamed(place.config, name);
    if (!moves && findDaemon(place.directory, name) !== null)
      throw new FalconError('ALREADY_RUNNING', `${name} runs; --stop ends it first`);
    if (!moves && answered(rows).some((row) => row.node === name))
      throw new FalconError('ALREADY_RUNNING', `${name} answers; --stop ends it first`);
    const primary = whoServes(rows);
    // Disks that have grown, and earlier replacements, may be known there alone.
    const known = await place.host(primary.node).config();
    const before = nodeNamed(known, name);
    const host = options.value('host') ?? before.ssh;
    const machine = host === null ? null : await findReplacement(known.cluster, before, host);
    if (machine !== null && before.vm && known.vm.kind === 'qemu')
      await requireCpu(cpuHostAt(machine.ssh), known.vm, primary.cpu ?? null);
    const address = options.value('address') ?? machine?.address ?? before.address;
    if (before.netns !== null && address !== before.address)
      throw new FalconError(
        'USAGE',
        `${name} is a network namespace of this machine: its address cannot change`,
      );
    const port = machine?.port ?? before.port;
    const now = { address, port, incarnation: before.incarnation + 1, ssh: machine?.ssh ?? null };
    const config = replacedConfig(known, name, now);
    const ended = moves && (await endFirst(place, name, output));
    let survivors: Survivors;
    try {
      survivors = await othersServe(place, name, ended ? bounds.adminSlowMs : 0);
      // First the others: from here on the old host is not let in. The primary refuses if it hears that one.
      await commitReplacement(place, survivors, { node: name, ...now });
    } catch (error) {
      if (ended && (await place.host(name).start())) output.say(`${name} runs again where it was`);
      throw error;
    }
    await tellBackups(place, survivors, { node: name, ...now }, output);
    writeConfig(place.directory, config);
    const paths = nodePaths(place.directory, name);
    if (existsSync(paths.directory))
      renameSync(paths.directory, `${paths.directory}.replaced-${before.incarnation}`);
    mkdirSync(paths.wal, { recursive: true, mode: 0o700 });
    const identity = { cluster: config.cluster, node: name };
    createHardState(realFileSystem, paths.directory, identity, readmittedState(survivors.primary.view));
    const renewed = [nodeNamed(config, name)];
    await deliver({ directory: place.directory, config }, renewed);
    await handOver({ directory: place.directory, config }, renewed);
    output.out(`${name} is incarnation ${now.incarnation}: falcon up ${directory} --node ${name} starts it`);
    if (!options.flag('start')) return exitCodes.ok;
    await openCluster(place.directory).host(name).start();
    output.out(`${name} is starting`);
    return exitCodes.ok;
  },
};

/** Returns whether it ran. One that cannot be ended, and that nobody hears, is shut out all the same. Errors: those of stopReplica. */
async function endFirst(place: OpenCluster, name: string, output: Output): Promise<boolean> {
  try {
    return await stopReplica(place, nodeNamed(place.config, name), output);
  } catch (error) {
    const isMissed = await othersServe(place, name, 0).then(
      ({ primary }) => memberIn(verdictOf(primary), name).standing === 'unreachable',
      () => false,
    );
    if (!isMissed) throw error;
    output.say(`${name} could not be ended, and is shut out: ${messageOf(error)}`);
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
      await sleep(bounds.pollMs);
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
      `the VM waits for ${waited.map((member) => member.name).join(' and ')}; if that copy is lost, give it up first (falcon boot)`,
    );
  if (primary !== null && verdictOf(primary).outage === 'stopped')
    throw new FalconError(
      'MEMBER_REFUSED',
      'the VM is stopped, so a new member cannot be synced; falcon up starts it',
    );
  if (primary === null || !isRunning(verdictOf(primary)))
    throw new FalconError('MEMBER_REFUSED', 'there is no primary that serves: who knows the log now?');
  return primary;
}

#!/usr/bin/env node
/**
 * `falcon-host`: the part of Falcon that works on a host for others. `falcon` on another machine runs it by ssh, and the unit
 * `falcond@CLUSTER` runs it before and after the replica.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';

import { nodeNamed, openLastGood } from '../api/directory/cluster.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, exitCodes, FalconError, formatError } from '../lib/errors.js';
import { monotonicMs, sleep } from '../lib/time.js';
import { relayConsole } from './console-link.js';
import type { HostHandlers } from './host-requests.js';
import { clusterHere, clusterIn, replicaHere } from './hosted.js';
import { launchHandlers, type LaunchMethod } from './launch-requests.js';
import { leaveHost, tidyUnit } from './leave.js';
import { prepareHost } from './local-host.js';
import { receiveMedium } from './media-delivery.js';
import { receive, receiveDisks } from './receive.js';
import { hostedReplicas, replicaHandlers, replicasIn } from './replica-requests.js';
import { machineHandlers } from './requests.js';
import { requestedWords, restrictHandlers } from './restricted.js';
import { SelftestAgent } from './selftest/agent.js';
import { ServedSession } from './serve.js';
import { watchTaps } from './tap-watch.js';
import { answerTrial } from './trial/try-start.js';
import { environmentFileOf, environmentText } from './unit.js';

const help = `usage: falcon-host serve [DIR]         answers requests on standard input, one JSON object a line; DIR: about that cluster
       falcon-host receive CLUSTER     unpacks a cluster's directory from standard input
       falcon-host receive-disks CLUSTER  then unpacks its disk images into the node's storage
       falcon-host receive-medium CLUSTER SHA256  stores a CD-ROM image from standard input
       falcon-host console CLUSTER     joins standard input and output to the console socket of this host's replica
       falcon-host restricted          as the forced command of an ssh key: serve, receive or console, and nothing else
       falcon-host prepare CLUSTER     makes the taps of this host's replica, and removes what an unclean end has left
       falcon-host try-start           tries the start of the replica that standard input describes, and prints the findings
       falcon-host leave CLUSTER       hands over or shuts the guest down, as far as needed, and stops the daemon
       falcon-host tidy CLUSTER        removes what the replica has outside its directory, unless its guest waits for a daemon
       falcon-host watch CLUSTER       restores lost taps, and clears stale connection tracking; without systemd: watch DIR NODE

For "falcon" on other machines, and for the units falcond@CLUSTER and falcon-taps@CLUSTER. Not for people.`;

const say = (line: string): void => void process.stderr.write(`${line}\n`);

/** Until standard input ends. `directory`: of the one cluster that it is about; absent: those of this host. */
async function serve(directory: string | undefined, restricted: boolean): Promise<void> {
  // Steps and their cleanup must outlive the command that reads these.
  for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);
  const replicas = directory === undefined ? hostedReplicas : replicasIn(directory);
  const [session, selftest] = [new ServedSession(replicas), new SelftestAgent(say)];
  const handlers: Omit<HostHandlers, LaunchMethod> = {
    ...machineHandlers,
    ...replicaHandlers(replicas),
    ...session.handlers,
    'selftest-open': (params) => selftest.open(params),
    'selftest-exchange': (params) => selftest.exchange(params),
    'selftest-kill': (params) => selftest.kill(params),
    'selftest-close': () => selftest.close(),
    'move-member': async (params) => {
      // Loaded late: most sessions are health checks, which must start quickly.
      const { moveMember } = await import('../operations/members/move-member.js');
      await moveMember(params, { out: () => undefined, say: () => undefined });
    },
  };
  const all = { ...handlers, ...(directory !== undefined && launchHandlers(directory, say)) };
  await session
    .serve(restricted ? restrictHandlers(handlers) : all, process.stdin, process.stdout)
    .finally(() => selftest.close());
}

/** When a host boots, its address, its bridges and its storage may come up later. */
async function prepared(cluster: string): Promise<ReturnType<typeof clusterHere>> {
  for (const end = monotonicMs() + bounds.hostAddressWaitMs; ; await sleep(bounds.pollMs)) {
    try {
      const place = clusterHere(cluster);
      await prepareHost(place, place.node, say);
      return place;
    } catch (error) {
      const { code } = asFalconError(error);
      if (!['HOST_WRONG', 'TAP_OPEN', 'DISK_FAILED'].includes(code) || monotonicMs() >= end) throw error;
    }
  }
}

async function main([verb, name, ...rest]: readonly string[], restricted: boolean): Promise<void> {
  if (verb === '--help' || verb === '-h') return void process.stdout.write(`${help}\n`);
  if (verb === 'restricted' && name === undefined)
    return main(requestedWords(process.env['SSH_ORIGINAL_COMMAND']), true);
  if (verb === 'serve' && rest.length === 0) return serve(name, restricted);
  if (verb === 'try-start' && name === undefined) return answerTrial();
  if (verb === 'watch' && name !== undefined && rest.length === 1) {
    const place = openLastGood(name);
    return watchTaps(place, nodeNamed(place.config, rest[0]!), false, say);
  }
  if (verb === 'receive-medium' && rest.length === 1)
    return receiveMedium(clusterIn(name), rest[0]!, process.stdin);
  if (name === undefined || rest.length > 0) throw new FalconError('USAGE', 'see falcon-host --help');
  const cluster = clusterIn(name);
  if (verb === 'receive') return receive(cluster, restricted);
  if (verb === 'receive-disks') return receiveDisks(cluster);
  if (verb === 'console') return relayConsole(cluster);
  if (verb === 'leave' || verb === 'tidy' || verb === 'watch') {
    const { node, ...place } = replicaHere(cluster, openLastGood);
    if (verb === 'watch') return node.vm ? watchTaps(place, node, true, say) : undefined;
    return (verb === 'leave' ? leaveHost : tidyUnit)(place, node, say);
  }
  if (verb !== 'prepare') throw new FalconError('USAGE', 'see falcon-host --help');
  const place = await prepared(cluster);
  mkdirSync(dirname(environmentFileOf(cluster)), { recursive: true, mode: 0o755 });
  writeFileSync(environmentFileOf(cluster), environmentText(place.node.name, place.directory));
}

try {
  await main(process.argv.slice(2), false);
  process.exitCode = exitCodes.ok;
} catch (error) {
  say(formatError(error, 'falcon-host'));
  process.exitCode = asFalconError(error).exit;
}

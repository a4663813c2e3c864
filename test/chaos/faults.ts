/** Gray faults and hogs. Clients must be served while one lasts, and protection must return by itself after it. */
import { availableParallelism } from 'node:os';
import { join } from 'node:path';

import { nodePaths, type NodePaths } from '../../src/api/directory/cluster.js';
import type { ClusterConfig } from '../../src/api/config/config.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { assert } from '../../src/lib/assert.js';
import { monotonicMs } from '../../src/lib/time.js';
import { answered } from '../../src/operations/replicas.js';
import { type Cable, cutOneWay, cutReplication, hang, type Repair } from '../faults/gray-faults.js';
import { fillVolume, freezeVolume } from '../faults/volumes.js';
import { limits } from './limits.js';
import { execute, outputOf } from './programs.js';
import type { Action, Step } from './step.js';

interface Victim {
  readonly status: ReplicaStatus;
  readonly config: ClusterConfig;
  readonly paths: NodePaths;
  cable(network: Cable['network']): Cable;
}

interface Fault {
  readonly name: string;
  /** It can strike a witness. */
  readonly anyMember?: true;
  readonly needsVolumes?: true;
  inject(victim: Victim): Repair;
}

const uploadMiB = 3;

/** As full frames. */
function receivedMiB({ counters }: ReplicaStatus): number {
  return ((counters['framesIn'] ?? 0) * 1500) / 2 ** 20;
}

function qemuOf({ guest, node }: ReplicaStatus): number {
  assert(guest.pid !== null, `${node} runs a guest`);
  return guest.pid;
}

function processesOf({ pid, guest }: ReplicaStatus): number[] {
  return guest.pid === null ? [pid] : [pid, guest.pid];
}

const faults: readonly Fault[] = [
  { name: 'qemu-hang', inject: ({ status }) => hang(qemuOf(status)) },
  { name: 'daemon-hang', anyMember: true, inject: ({ status }) => hang(status.pid) },
  { name: 'image-volume-hang', needsVolumes: true, inject: ({ paths }) => freezeVolume(paths.disks) },
  { name: 'image-volume-full', needsVolumes: true, inject: ({ paths }) => fillVolume(paths.disks) },
  {
    name: 'log-volume-hang',
    anyMember: true,
    needsVolumes: true,
    inject: ({ paths }) => freezeVolume(paths.wal),
  },
  {
    name: 'log-volume-full',
    anyMember: true,
    needsVolumes: true,
    inject: ({ paths }) => fillVolume(paths.wal),
  },
  { name: 'lan-out', inject: (victim) => cutOneWay(victim.cable('lan0'), 'out') },
  { name: 'lan-in', inject: (victim) => cutOneWay(victim.cable('lan0'), 'in') },
  {
    name: 'replication-out',
    anyMember: true,
    inject: ({ config, status }) => cutReplication(config, status.node, 'out'),
  },
  {
    name: 'replication-in',
    anyMember: true,
    inject: ({ config, status }) => cutReplication(config, status.node, 'in'),
  },
];

async function strike(step: Step, fault: Fault): Promise<void> {
  const { cluster, clients, random, run } = step;
  const other =
    fault.anyMember && cluster.witness !== null && random.chance(0.5) ? cluster.witness : step.someBackup;
  const node = random.chance(0.7) ? step.primary.node : other;
  // A member that was added has no volumes of its own.
  if (fault.needsVolumes && !cluster.hasVolumes(node)) await cluster.replace(node);
  await cluster.settled();
  const primary = await cluster.tolerant();
  const status = answered(await cluster.statuses()).find((one) => one.node === node);
  assert(status !== undefined, `${node} responds`);
  const role = node === primary.node ? 'primary' : node === cluster.witness ? 'witness' : 'backup';
  run.announce(`  ${fault.name} strikes ${node} (${role})`);
  run.checker.faultBegan(`${fault.name}, ${role}`);
  const repair = fault.inject({
    status,
    config: cluster.place.config,
    paths: nodePaths(cluster.directory, node),
    cable: (network) => ({ clusterId: cluster.id, node, network }),
  });
  try {
    await cluster.primaryWith(`the verdict to name ${node}`, ({ protection }) => {
      const standing = protection?.members.find((member) => member.node === node)?.standing;
      return standing === 'faulty' || standing === 'unreachable';
    });
    await run.interrupt.pause(random.below(limits.faultLingersMs));
    await clients.progress();
  } finally {
    run.record(`  ${fault.name} ends`);
    repair();
  }
}

/** As a swapping or overcommitted host does. */
async function stallRepeatedly({ cluster, clients, random, run }: Step): Promise<void> {
  run.checker.faultBegan('stalls, primary');
  for (let count = 0; count < 5; count++) {
    const repair = hang(...processesOf(await cluster.tolerant()));
    await run.interrupt.pause(50 + random.below(400)).finally(repair);
    await clients.progress();
  }
}

/**
 * Until its lease ends, a primary that is cut off gives its guest input that no other member has. If the guest's
 * acknowledgements of it leave, the client never sends it again, and the upload hangs after the failover.
 */
async function loseUncommittedInput({ cluster, clients, run }: Step): Promise<void> {
  const before = await cluster.tolerant();
  const { node } = before;
  const cutOff = async (): Promise<void> => {
    await cluster.primaryWith(
      'a third of an upload',
      (now) => receivedMiB(now) > receivedMiB(before) + uploadMiB / 3,
    );
    run.checker.faultBegan('uncommitted-input, primary');
    const repair = cutReplication(cluster.place.config, node, 'out');
    await cluster.primaryWith('another primary', (primary) => primary.node !== node).finally(repair);
  };
  const outcomes = await Promise.allSettled([clients.upload(uploadMiB), cutOff()]);
  for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
}

async function hogProcessors({ run }: Step): Promise<void> {
  run.checker.faultBegan('cpu-hog');
  const hogs = Array.from({ length: 2 * availableParallelism() }, () =>
    execute(['sha256sum', '/dev/zero'], limits.hogMs),
  );
  await Promise.all(hogs);
}

async function hogDisks({ cluster, run }: Step): Promise<void> {
  run.checker.faultBegan('disk-hog');
  const endMs = monotonicMs() + limits.hogMs;
  const hog = async (node: string): Promise<void> => {
    const { disks, directory } = nodePaths(cluster.directory, node);
    const file = join(node === cluster.witness ? directory : disks, 'hog');
    while (monotonicMs() < endMs)
      await outputOf(['dd', 'if=/dev/zero', `of=${file}`, 'bs=1M', 'count=128', 'conv=notrunc,fsync']);
    await outputOf(['rm', file]);
  };
  await Promise.all(cluster.present.map(hog));
}

export const faultActions: readonly Action[] = [
  ...faults.map((fault): Action => ({
    name: fault.name,
    lowersTolerance: true,
    ...(fault.needsVolumes && { needsVolumes: true }),
    perform: (step) => strike(step, fault),
  })),
  { name: 'uncommitted-input', lowersTolerance: true, perform: loseUncommittedInput },
  { name: 'stalls', lowersTolerance: true, perform: stallRepeatedly },
  { name: 'cpu-hog', lowersTolerance: true, perform: hogProcessors },
  { name: 'disk-hog', lowersTolerance: true, perform: hogDisks },
];

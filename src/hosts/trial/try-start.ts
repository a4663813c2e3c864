/** A trial of one replica's start on this host. It leaves a running replica alone, and nothing behind. */
import { randomBytes } from 'node:crypto';
import { availableParallelism, freemem, totalmem } from 'node:os';
import { text } from 'node:stream/consumers';

import { usedBytes } from '../../adapters/host-facts.js';
import { bridgesHere, joinBridges, leaveBridges } from '../../adapters/host/bridge.js';
import { parseConfig } from '../../api/config/config.js';
import { tapsOf } from '../../api/config/taps.js';
import { disksFolder, nodeNamed } from '../../api/directory/cluster.js';
import { parsePort } from '../../lib/bridge-port.js';
import { mebibyte } from '../../lib/disks.js';
import type { Finding } from '../../lib/finding.js';
import { formatBytes } from '../../lib/units.js';
import { freeMiBOf } from '../storage.js';
import { tryConfined } from './sandbox.js';
import { daemonSteps, runSteps } from './start-steps.js';
import type { Start, Steps } from './start-steps.js';

/** The unit takes these outside its sandbox, before the daemon starts. */
const preparingSteps: Steps = [
  ['storage', measureStorage, 'mount it, and let only root write to it'],
  ['bridge ports', joinTrialTaps, "create the bridge on the VM's network, or correct its name"],
];

/** `needsMemory`: the guest starts right after the trial, beside all that runs now. */
export async function tryStart(start: Start, needsMemory: boolean): Promise<Finding[]> {
  const prepared = await runSteps(preparingSteps, start);
  const hasStorage = prepared.some(({ what, state }) => what === 'storage' && state === 'good');
  return [...capacityFindings(start, needsMemory, hasStorage), ...prepared, ...(await tryAsDaemon(start))];
}

/** A step that fails only in the sandbox has another cause than its error suggests. */
async function tryAsDaemon(start: Start): Promise<Finding[]> {
  const confined = await tryConfined(start);
  if (confined?.every(({ state }) => state === 'good') === true) return confined;
  if (confined !== null && start.node.netns !== null) return confined;
  const direct = await runSteps(daemonSteps, start);
  const remedy = `allow that with systemctl edit falcond@${start.config.cluster}: docs/operating/install.md`;
  return (confined ?? direct).map((finding) =>
    finding.state === 'bad' && direct.some(({ what, state }) => what === finding.what && state === 'good')
      ? { ...finding, found: `the unit's sandbox prevents it: ${finding.found}`, remedy }
      : finding,
  );
}

/** `falcon-host try-start`. */
export async function answerTrial(): Promise<void> {
  const given = JSON.parse(await text(process.stdin)) as Start;
  const config = parseConfig(given.config);
  const findings = await runSteps(daemonSteps, {
    ...given,
    config,
    node: nodeNamed(config, given.node.name),
  });
  process.stdout.write(JSON.stringify(findings));
}

function measureStorage({ node }: Start): string | null {
  if (node.storage === undefined || !node.vm) return null;
  return `${node.storage} has ${formatBytes(freeMiBOf(node.storage) * mebibyte)} free`;
}

function joinTrialTaps({ config, node }: Start): string | null {
  const uplinks = (config.uplinks ?? []).filter((bridge) => bridge !== null);
  const taps = [...tapsOf(config, node), ...uplinks.map((bridge) => ({ bridge, mtu: 1500, learning: true }))];
  for (const joined of taps) {
    const tap = `probe${randomBytes(4).toString('hex')}`;
    // A port with a smaller MTU would lower the bridge's.
    const { mtu } = bridgesHere().find(({ name }) => name === parsePort(joined.bridge).bridge) ?? joined;
    try {
      joinBridges([{ ...joined, tap, mtu }]);
    } finally {
      leaveBridges([tap]);
    }
  }
  return taps.length === 0 ? null : `a tap can join ${taps.map(({ bridge }) => bridge).join(', ')}`;
}

export interface Capacity {
  readonly memoryBytes: number;
  /** null: it does not matter now. */
  readonly availableBytes: number | null;
  readonly cpus: number;
  /** For the VM's disks on `nodes[].storage`; null: they are not there. */
  readonly storageBytes: number | null;
}

function capacityFindings(start: Start, needsMemory: boolean, hasStorage: boolean): Finding[] {
  const { storage } = start.node;
  return judgeCapacity(start, {
    memoryBytes: totalmem(),
    availableBytes: needsMemory ? freemem() : null,
    cpus: availableParallelism(),
    storageBytes:
      hasStorage && storage !== undefined
        ? freeMiBOf(storage) * mebibyte + usedBytes(disksFolder(start, start.node))
        : null,
  });
}

/** Lists only what is short. */
export function judgeCapacity(
  { config: { vm, nodes }, node, isNew }: Pick<Start, 'config' | 'node' | 'isNew'>,
  { memoryBytes, availableBytes, cpus, storageBytes }: Capacity,
): Finding[] {
  if (vm.kind !== 'qemu' || !node.vm) return [];
  const guests = isNew && node.ssh === null ? nodes.filter((one) => one.vm).length : 1;
  const guestBytes = vm.memoryMiB * mebibyte;
  const diskBytes = vm.disks.reduce((sum, { sizeMiB }) => sum + sizeMiB * mebibyte, 0);
  const findings: Finding[] = [];
  const add = (what: string, state: Finding['state'], found: string, remedy: string): void =>
    void findings.push({ what, state, found, remedy });
  if (guestBytes > memoryBytes) {
    const found = `the host has ${formatBytes(memoryBytes)}, and the VM ${formatBytes(guestBytes)}`;
    add('memory', 'bad', found, 'give the VM less, or use another host');
  } else if (availableBytes !== null && guests * guestBytes > availableBytes) {
    const found = `${formatBytes(availableBytes)} are available, and ${formatBytes(guests * guestBytes)} needed`;
    add('memory', 'bad', found, 'free some memory there');
  }
  if (vm.cpus > cpus)
    add('vCPUs', 'warning', `the host has ${cpus} CPUs, and the VM ${vm.cpus}`, 'give the VM fewer');
  if (storageBytes !== null && diskBytes > storageBytes) {
    const found = `it has room for ${formatBytes(storageBytes)}, and the disks can grow to ${formatBytes(diskBytes)}`;
    add('room on the storage', 'warning', found, 'add space');
  }
  return findings;
}

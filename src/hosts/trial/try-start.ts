/** A trial of one replica's start on this host. It leaves a running replica alone, and nothing behind. */
import { randomBytes } from 'node:crypto';
import { availableParallelism, freemem, totalmem } from 'node:os';
import { text } from 'node:stream/consumers';

import { existingPart, freeBytes, usedBytes } from '../../adapters/host-facts.js';
import { bridgesHere, joinBridges, leaveBridges, trialPortFor } from '../../adapters/host/bridge.js';
import { parseConfig } from '../../api/config/config.js';
import { tapsOf } from '../../api/config/taps.js';
import { disksFolder, nodeNamed } from '../../api/directory/cluster.js';
import { parsePort } from '../../lib/bridge-port.js';
import { mebibyte } from '../../lib/disks.js';
import type { Finding } from '../../lib/finding.js';
import { formatBytes } from '../../lib/units.js';
import type { Needs } from '../host.js';
import { freeMiBOf } from '../storage.js';
import { judgeCapacity } from './capacity.js';
import type { Capacity } from './capacity.js';
import { tryConfined } from './sandbox.js';
import { daemonSteps, runSteps } from './start-steps.js';
import type { Start, Steps } from './start-steps.js';

/** The unit takes these outside its sandbox, before the daemon starts. */
const preparingSteps: Steps = [
  ['storage', measureStorage, 'mount it, and let only root write to it'],
  ['bridge ports', joinTrialTaps, "create the bridge on the VM's network, or correct its name"],
];

export async function tryStart(start: Start, needs: Needs): Promise<Finding[]> {
  const prepared = await runSteps(preparingSteps, start);
  const hasStorage = prepared.some(({ what, state }) => what === 'storage' && state === 'good');
  return [
    ...judgeCapacity(start, needs, capacityOf(start, hasStorage)),
    ...prepared,
    ...(await tryAsDaemon(start)),
  ];
}

/** A step that fails only in the sandbox has another cause than its error suggests. */
async function tryAsDaemon(start: Start): Promise<Finding[]> {
  const confined = await tryConfined(start);
  if (confined === null) return runSteps(daemonSteps, start);
  if (start.node.netns !== null) return confined;
  // QEMU never runs with more rights than the daemon would give it.
  const failed = confined.filter(({ what, state }) => state === 'bad' && what !== 'machine');
  const direct = await runSteps(
    daemonSteps.filter(([step]) => failed.some(({ what }) => what === step)),
    start,
  );
  const remedy = `allow that with systemctl edit falcond@${start.config.cluster}: docs/operating/install.md`;
  return confined.map((finding) =>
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
      joinBridges([{ ...joined, bridge: trialPortFor(joined.bridge), tap, mtu }]);
    } finally {
      leaveBridges([tap]);
    }
  }
  return taps.length === 0 ? null : `a tap can join ${taps.map(({ bridge }) => bridge).join(', ')}`;
}

function capacityOf(start: Start, hasStorage: boolean): Capacity {
  const folder = disksFolder(start, start.node);
  const isKnown = start.node.storage === undefined || hasStorage;
  return {
    memoryBytes: totalmem(),
    availableBytes: freemem(),
    cpus: availableParallelism(),
    diskBytes: isKnown ? freeBytes(existingPart(folder)) + usedBytes(folder) : Infinity,
  };
}

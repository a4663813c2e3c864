/** A trial of one replica's start on this host. It leaves a running replica alone, and nothing behind. */
import { randomBytes } from 'node:crypto';
import { availableParallelism, freemem, totalmem } from 'node:os';
import { text } from 'node:stream/consumers';

import { existingPart, freeBytes, usedBytes } from '../../adapters/host-facts.js';
import { bridgesHere, joinBridges, leaveBridges, trialPortFor } from '../../adapters/host/bridge.js';
import { parseConfig } from '../../api/config/config.js';
import { tapsOf } from '../../api/config/taps.js';
import { disksFolder, loadConfig, nodeNamed } from '../../api/directory/cluster.js';
import { newDevicesOf } from '../../api/directory/next-shape.js';
import { findDaemon } from '../../api/host/lifecycle.js';
import { parsePort } from '../../lib/bridge-port.js';
import { mebibyte } from '../../lib/disks.js';
import { findingOf, type Finding, type Judged } from '../../lib/finding.js';
import { onExit } from '../../lib/on-exit.js';
import { formatBytes } from '../../lib/units.js';
import { freeMiBOf } from '../storage.js';
import { guestsBeside, judgeCapacity, type Capacity } from './capacity.js';
import type { Needs } from './needs.js';
import { tryConfined } from './sandbox.js';
import { daemonSteps, growDisks, runSteps, type Attempt, type Start, type Steps } from './start-steps.js';

/** These run outside the sandbox, as the unit's preparation of a start does. */
const preparingSteps: Steps = [
  ['storage', measureStorage, 'mount it, and let only root write to it'],
  ['disk-images', growDisks, 'choose a smaller size, or move the disk to another file system'],
  ['bridge-ports', joinTrialTaps, "create the bridge on the VM's network, or correct its name"],
];

/** The result always has the finding `sandbox`. */
export async function tryStart(given: Start, needs: Needs): Promise<Finding[]> {
  const { directory, config, node, running } = given;
  const added =
    needs.addsDevices === true &&
    newDevicesOf({ directory, config: running ?? loadConfig(directory) }, node.name, config);
  const start = { ...given, isEmpty: needs.isEmpty ?? false, ...(added && { added }) };
  const prepared = await runSteps(preparingSteps, start);
  const hasStorage = prepared.some(({ code, state }) => code === 'storage' && state === 'good');
  return [
    ...judgeCapacity(start, needs, capacityOf(start, hasStorage)),
    ...prepared,
    ...(await tryAsDaemon(start)),
  ];
}

/** A step that fails only in the sandbox has another cause than its error suggests. */
async function tryAsDaemon(start: Start): Promise<Finding[]> {
  const confined = await tryConfined(start);
  if (confined === null)
    return [findingOf('sandbox', 'good', 'none applies'), ...(await runSteps(daemonSteps, start))];
  if (start.node.netns !== null) return confined;
  // QEMU never runs with more rights than the daemon would give it.
  const failed = confined.filter(({ code, state }) => state === 'bad' && code !== 'machine');
  const steps = daemonSteps.filter(([step]) => failed.some(({ code }) => code === step));
  const direct = await runSteps(steps, start);
  const passesOutside = ({ code, subject }: Finding): boolean =>
    steps.some(([step]) => step === code) &&
    !direct.some((one) => one.state === 'bad' && one.code === code && one.subject === subject);
  const remedy = `allow that with systemctl edit falcond@${start.config.cluster}: docs/operating/install.md`;
  return confined.map((finding) =>
    finding.state === 'bad' && passesOutside(finding)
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

async function measureStorage({ node: { storage, vm } }: Start, attempt: Attempt): Promise<Judged | null> {
  if (storage === undefined || !vm) return null;
  let freeMiB = 0;
  await attempt(storage, () => (freeMiB = freeMiBOf(storage)));
  return ['good', `${storage} has ${formatBytes(freeMiB * mebibyte)} free`];
}

async function joinTrialTaps({ config, node }: Start, attempt: Attempt): Promise<Judged | null> {
  const uplinks = (config.uplinks ?? []).filter((bridge) => bridge !== null);
  const taps = [...tapsOf(config, node), ...uplinks.map((bridge) => ({ bridge, mtu: 1500, learning: true }))];
  for (const joined of taps)
    await attempt(joined.bridge, () => {
      const tap = `probe${randomBytes(4).toString('hex')}`;
      // A port with a smaller MTU would lower the bridge's.
      const { mtu } = bridgesHere().find(({ name }) => name === parsePort(joined.bridge).bridge) ?? joined;
      using _ = onExit(() => leaveBridges([tap]));
      joinBridges([{ ...joined, bridge: trialPortFor(joined.bridge), tap, mtu }]);
    });
  return taps.length === 0 ? null : ['good', `a tap can join ${taps.map(({ bridge }) => bridge).join(', ')}`];
}

function heldBytesOf({ directory, config, node, running, isNew }: Start): number {
  const { vm } = running ?? config;
  if (isNew || vm.kind !== 'qemu') return 0;
  const holders = guestsBeside(config, node).filter(({ name }) => findDaemon(directory, name) !== null);
  return holders.length * vm.memoryMiB * mebibyte;
}

function capacityOf(start: Start, hasStorage: boolean): Capacity {
  const folder = disksFolder(start, start.node);
  const isKnown = start.node.storage === undefined || hasStorage;
  return {
    memoryBytes: totalmem(),
    availableBytes: freemem(),
    heldBytes: heldBytesOf(start),
    cpus: availableParallelism(),
    diskBytes: isKnown ? freeBytes(existingPart(folder)) + usedBytes(folder) : Infinity,
  };
}

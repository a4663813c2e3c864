/** The RDMA test of `falcon doctor`: every host writes into the memory of every other, and reads the data back. */
import { randomInt } from 'node:crypto';

import type { ClusterConfig } from '../../api/config/config.js';
import type { Host } from '../../hosts/host.js';
import type { RdmaEndpoint } from '../../hosts/rdma-probe.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError } from '../../lib/errors.js';
import { formatBytes } from '../../lib/units.js';
import { findingOf, type Finding } from '../../lib/finding.js';

type ProbeHost = Pick<Host, 'probeRdma'>;

interface ProbedCluster {
  readonly config: ClusterConfig;
  readonly host: (node: string) => ProbeHost;
}

interface End extends RdmaEndpoint {
  readonly name: string;
  readonly host: ProbeHost;
}

const portRemedy = 'compare "rdma link show" and ibv_devinfo with nodes[].rdma and verbs.pkey';
const pathRemedy =
  'check that both ports are on one network that carries their MTU and, for RoCE, UDP port 4791';
const driverRemedy = "update rdma-core and the NIC's firmware, or use the tcp fabric";

/** One finding for each of `subjects`, and one for each of its peers among `nodes` with a usable port. None on another fabric. */
export async function rdmaFindings(
  cluster: ProbedCluster,
  nodes: readonly string[] = cluster.config.nodes.map(({ name }) => name),
  subjects: readonly string[] = nodes,
): Promise<Finding[]> {
  if (cluster.config.fabric !== 'verbs') return [];
  const opened = await Promise.all(nodes.map((name) => open(name, cluster.host(name))));
  // A witness uses tcp where it has no RDMA.
  const isWitness = (name: string): boolean =>
    cluster.config.nodes.some((node) => node.name === name && !node.vm);
  const excused = (finding: Finding, ...names: string[]): Finding =>
    finding.state === 'bad' && names.some(isWitness)
      ? { ...finding, state: 'good', found: `the witness uses tcp: ${finding.found}`, remedy: '' }
      : finding;
  const findings = opened.flatMap(({ finding }, i) =>
    subjects.includes(nodes[i]!) ? excused(finding, nodes[i]!) : untriedPeer(finding, isWitness(nodes[i]!)),
  );
  const ends = opened.flatMap(({ end }) => end ?? []);
  const usable = ends.filter(({ link }) => link.down === '');
  // One at a time: all peers write to the same bytes of a probe.
  for (const [i, one] of usable.entries())
    for (const other of usable.slice(i + 1))
      if (subjects.includes(one.name) || subjects.includes(other.name))
        findings.push(await testPair(one, other, (finding) => excused(finding, one.name, other.name)));
  // A probe that cannot be reached ends with its session.
  await Promise.allSettled(ends.map(({ host }) => host.probeRdma({ step: 'close' })));
  return findings;
}

/** A fault of another member's port does not stop the subjects, but their writes to it remain untried. */
function untriedPeer(finding: Finding, isWitness: boolean): Finding[] {
  return finding.state === 'bad' && !isWitness ? [{ ...finding, state: 'warning' }] : [];
}

async function open(name: string, host: ProbeHost): Promise<{ finding: Finding; end?: End }> {
  const more = { what: `RDMA port ${name}`, subject: name };
  try {
    const end = { name, host, ...(await host.probeRdma({ step: 'open' }))! };
    const { device, port, gid, mtuBytes, down } = end.link;
    if (down !== '') return { end, finding: findingOf('rdma-port', 'bad', down, portRemedy, more) };
    const found = `${device} port ${port}, ${gid === '' ? 'by LID' : `GID ${gid}`}, MTU ${mtuBytes}`;
    return { end, finding: findingOf('rdma-port', 'good', found, '', more) };
  } catch (error) {
    return { finding: findingOf('rdma-port', 'bad', asFalconError(error).message, portRemedy, more) };
  }
}

/** `excused` is not applied to corruption: that breaks no connection, so no member falls back to tcp. */
async function testPair(one: End, other: End, excused: (finding: Finding) => Finding): Promise<Finding> {
  const subject = `${one.name}, ${other.name}`;
  const more = { what: `RDMA write ${subject}`, subject };
  const connection = randomInt(1, 2 ** 47);
  for (const step of ['connect', 'write'] as const) {
    for (const from of [one, other]) {
      const { name: peer, descriptor } = from === one ? other : one;
      try {
        await from.host.probeRdma({ step, peer, connection, descriptor });
      } catch (error) {
        const { code, detail } = asFalconError(error);
        const bad = (what: string, remedy: string): Finding =>
          findingOf('rdma-write', 'bad', `${what} to ${peer}: ${detail}`, remedy, more);
        return code === 'FABRIC_CORRUPT'
          ? bad(`the verbs fabric corrupts writes from ${from.name} (${from.link.device})`, driverRemedy)
          : excused(bad(`${from.name} cannot ${step}`, pathRemedy));
      }
    }
  }
  const found = `${formatBytes(bounds.rdmaProbeBytes)} and log records written and read back, both ways`;
  return findingOf('rdma-write', 'good', found, '', more);
}

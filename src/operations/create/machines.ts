/** `--host`: the machines on which the replicas of a new cluster are to live. */
import { join } from 'node:path';

import { type ClusterConfig, clusterSizes, type NodeConfig } from '../../api/config/config.js';
import { ipAddress, lowerCaseName } from '../../api/fields.js';
import { routeFrom, surveyHost } from '../../hosts/delivery.js';
import type { HostSurvey } from '../../hosts/host-requests.js';
import { isLoopback } from '../../lib/loopback.js';
import { hostedClusters } from '../../hosts/unit.js';
import { parsePort } from '../../lib/bridge-port.js';
import { FalconError } from '../../lib/errors.js';
import { type Placed, sharedHosts, sharedHostsText } from '../../lib/host-id.js';
import { parseDestination } from '../../lib/ssh-destination.js';
import { addressesOf } from '../../paths/pairs.js';
import type { Output } from '../output.js';
import { reservePort } from './choices.js';

/** A node of the configuration, without its port. */
export interface Machine {
  readonly name: string;
  readonly address: string;
  readonly fallbacks?: readonly string[];
  readonly ssh: string;
  readonly bridges: readonly string[];
  /** false: a witness. */
  readonly vm: boolean;
}

export interface MachinesSpec {
  /** A machine for each replica, as `HOST[=ADDRESS]`; empty: all replicas run on this one. */
  readonly machines: readonly string[];
  /** Further machines, which vote but run no guest. */
  readonly witnesses?: readonly string[];
  /** The machines' bridges, one for each NIC. */
  readonly bridges: readonly string[];
}

export interface Found {
  readonly machines: readonly Machine[];
  /** All of them can run the guest with it. */
  readonly kvm: boolean;
  /** Of those that run a guest. */
  readonly surveys: readonly Surveyed[];
  /** A sentence for each bridge that does not join the hosts. */
  readonly isolated: readonly string[];
  /** Of the replicas that are stored on one of them. */
  readonly ports: readonly number[];
  /** Of the VMs that have a member on one of them. */
  readonly vmNames: readonly string[];
}

export interface Surveyed {
  readonly ssh: string;
  /** As the command line names it; null: the one at which ssh reaches the machine. */
  readonly address: string | null;
  readonly survey: HostSurvey;
}

/** Those that run a guest come first. Errors: USAGE, HOST_UNREACHABLE, VERSION_MISMATCH. */
export async function findMachines(wanted: MachinesSpec, output: Output): Promise<Found> {
  const { machines: given, witnesses = [], bridges } = wanted;
  if (given.length === 0 && bridges.length > 0) throw new FalconError('USAGE', '--bridge is for --host');
  if (given.length === 0 && witnesses.length > 0) throw new FalconError('USAGE', '--witness needs --host');
  requireMajority(given.length + witnesses.length);
  const reached = await Promise.all([...given, ...witnesses].map(survey));
  refuseShared(sharedHosts(reached.map(placeOf)));
  const surveyed = await Promise.all(
    reached.map((one) => withLanAddress(one, peersOf(one, reached), output)),
  );
  const guests = surveyed.slice(0, given.length);
  for (const one of guests)
    if (one.survey.kvmTrouble !== null) output.say(`${one.ssh}: ${one.survey.kvmTrouble}`);
  const names = nodeNamesOf(wanted);
  const machines = surveyed.map((one, i): Machine => ({
    name: names[i]!,
    address: addressOf(one),
    ...fallbackOf(one, addressOf(one), surveyed),
    ssh: one.ssh,
    bridges: i < given.length ? bridges : [],
    vm: i < given.length,
  }));
  const kvm =
    machines.length > 0 && guests.every(({ survey: found }) => found.kvm && found.kvmTrouble === null);
  const isolated = guests.length > 1 ? guests.flatMap((one) => isolatedBridges(one, bridges)) : [];
  const ports = surveyed.flatMap(({ survey: found }) => found.ports);
  const vmNames = surveyed.flatMap(({ survey: found }) => found.vmNames);
  return { machines, kvm, surveys: guests, isolated, ports, vmNames };
}

/** Errors: CONFIG_INVALID. */
function requireMajority(hosts: number): void {
  if (hosts === 0 || !clusterSizes.some((size) => size === hosts + 1)) return;
  const why = `${hosts} hosts have no majority when half of them fail: add one with --witness or --host`;
  throw new FalconError('CONFIG_INVALID', why, { path: 'nodes' });
}

function placeOf({ ssh, survey: { hostId } }: Surveyed): Placed {
  return { name: ssh, hostId };
}

/** Errors: USAGE. */
function refuseShared(groups: readonly (readonly string[])[]): void {
  if (groups.length === 0) return;
  const why = 'whose failure would take several members: give each a host of its own';
  throw new FalconError('USAGE', `${sharedHostsText(groups)}, ${why}`);
}

/** The known addresses of the other hosts. Those that ssh has reached come first. */
function peersOf(one: Surveyed, all: readonly Surveyed[]): string[] {
  const others = all.filter((other) => other !== one);
  return [...others.map((other) => other.survey.address), ...others.map(({ address }) => address)].filter(
    isReachable,
  );
}

/**
 * Debian and Ubuntu resolve a host's own name to 127.0.1.1, and sudo hides the address that ssh has reached. Such a host
 * gets the address that it uses towards the others, and preferably not the one on the replication network.
 */
async function withLanAddress(one: Surveyed, peers: readonly string[], output?: Output): Promise<Surveyed> {
  const { ssh, survey: found } = one;
  const loopback = found.address !== null && isLoopback(found.address) ? found.address : null;
  if (isReachable(found.address)) return one;
  const sources = (await Promise.all(peers.map((peer) => routeFrom(ssh, peer)))).filter(isReachable);
  const address = sources.find((source) => source !== one.address) ?? sources[0];
  if (address !== undefined) return { ...one, survey: { ...found, address } };
  if (peers.length > 0 && one.address !== null && loopback !== null)
    output?.say(`warning: ${ssh} is the loopback address ${loopback}, so it has only ${one.address}`);
  return one;
}

/** A failover would put the VM on another network of the same name. */
function isolatedBridges({ ssh, survey: { networks } }: Surveyed, wanted: readonly string[]): string[] {
  const names = wanted.map((port) => parsePort(port).bridge);
  return networks
    .filter(({ name, hasUplink }) => names.includes(name) && !hasUplink)
    .map(({ name }) => `${name} on ${ssh} has no uplink, like a NAT network, so it does not join the hosts`);
}

/**
 * The machine `host` in the place of a node's, and the node's port there: the one that it has, unless that is taken. The port is
 * reserved. `others`: where the other members run.
 * Errors: those of findMachines and reservePort, CLUSTER_EXISTS if it has a part of the cluster already.
 */
export async function findReplacement(
  config: ClusterConfig,
  { port, ssh: sshBefore, address: addressBefore }: NodeConfig,
  host: string,
  others: readonly Placed[],
): Promise<Pick<Machine, 'ssh' | 'address' | 'fallbacks'> & { readonly port: number }> {
  const { cluster, nodes } = config;
  const peers = nodes.flatMap((node) => (node.ssh === sshBefore ? [] : addressesOf(node).toReversed()));
  const found = await withLanAddress(await survey(host), peers);
  // A cluster without fallbacks keeps to its one network.
  const hasFallbacks = nodes.some(({ fallbacks = [] }) => fallbacks.length > 0);
  const { ssh, survey: there } = found;
  // Members that share a host already must be able to move apart.
  const name = `the new member at ${ssh}`;
  const groups = sharedHosts([...others, { name, hostId: there.hostId }]);
  refuseShared(groups.filter((names) => names.includes(name)));
  if (there.clusters.includes(cluster))
    throw new FalconError(
      'CLUSTER_EXISTS',
      `${join(hostedClusters, cluster)} on ${ssh}; rename it if it is of no use`,
    );
  const free = await reservePort([ssh], port, there.ports);
  // The address at which ssh reaches a reinstalled host need not be on the replication network.
  const address = ssh === sshBefore ? (found.address ?? addressBefore) : addressOf(found);
  return { ssh, address, port: free, ...(hasFallbacks && fallbackOf(found, address)) };
}

/** A name of the machine on which this runs often means this one alone. */
function isReachable(address: string | null): address is string {
  return address !== null && !isLoopback(address) && ipAddress.safeParse(address).success;
}

/** The address that ssh has reached, if it is a second one. Hosts behind one forwarder may all report the same. */
function fallbackOf(
  one: Surveyed,
  address: string,
  all: readonly Surveyed[] = [],
): Pick<Machine, 'fallbacks'> {
  const reached = one.survey.address;
  const isShared = all.some(
    (other) => other !== one && [other.address, other.survey.address].includes(reached),
  );
  const isSecond = isReachable(reached) && !isShared && reached !== ipAddress.safeParse(address).data;
  return isSecond ? { fallbacks: [reached] } : {};
}

function addressOf({ ssh, address, survey: { address: reached } }: Surveyed): string {
  const found = address ?? reached;
  if (found !== null && !isLoopback(found) && (address !== null || isReachable(found))) return found;
  const cause = found !== null && isLoopback(found) ? `${found} is a loopback address: ` : '';
  throw new FalconError(
    'USAGE',
    `${cause}at which IP address do other hosts find ${ssh}? --host ${ssh}=ADDRESS`,
  );
}

function split(host: string): [ssh: string, address: string | null] {
  const [ssh = '', address = null] = host.split('=');
  return [ssh, address];
}

async function survey(host: string): Promise<Surveyed> {
  const [ssh, address] = split(host);
  return { ssh, address, survey: await surveyHost(ssh) };
}

export function nodeNamesOf({ machines, witnesses = [] }: MachinesSpec): string[] {
  return nodeNames([...machines, ...witnesses].map((host) => split(host)[0]));
}

/** The machines' own first names if they can be nodes' and differ, else h1, h2 and so on. */
export function nodeNames(hosts: readonly string[]): string[] {
  const own = hosts.map(
    (host) => (parseDestination(host)?.login ?? host).replace(/^.*@/, '').split('.')[0] ?? '',
  );
  return own.every(isName) && new Set(own).size === own.length ? own : hosts.map((_host, i) => `h${i + 1}`);
}

function isName(text: string): boolean {
  // An address begins with a number, and so does no name here.
  return lowerCaseName.safeParse(text).success && !/^[0-9]/.test(text);
}

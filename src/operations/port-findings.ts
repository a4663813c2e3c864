/** Whether every host can connect to the port of every other member, over each of their paths. */
import type { NodeConfig } from '../api/config/config.js';
import type { Host } from '../hosts/host.js';
import type { PortProbeStep } from '../hosts/port-probe.js';
import { asFalconError } from '../lib/errors.js';
import { findingOf, type Finding } from '../lib/finding.js';
import { listed } from '../lib/names.js';
import { falconCommand } from '../lib/shell.js';
import { addressesOf, type Path, pathsBetween } from '../paths/pairs.js';

type Place = Pick<NodeConfig, 'name' | 'address' | 'fallbacks' | 'port'>;
type HostOf = (node: string) => Pick<Host, 'probePort'>;

interface Tried extends Path {
  readonly by: string;
  /** null: it works. */
  readonly why: string | null;
}

/**
 * One for each of `nodes`, and one for the fallbacks of each that has some. `subjects`: only the paths from and to these
 * are tried, and a fault of another node's own host is only a warning.
 */
export async function portFindings(
  hostOf: HostOf,
  nodes: readonly Place[],
  subjects: readonly string[] = nodes.map(({ name }) => name),
): Promise<Finding[]> {
  const onOwnAddresses = (node: Place, step: PortProbeStep['step']): Promise<(string | null)[]> =>
    Promise.all(
      addressesOf(node).map((address) => hostOf(node.name).probePort({ step, address, port: node.port })),
    );
  const listens = await Promise.allSettled(nodes.map((node) => onOwnAddresses(node, 'listen')));
  const able = nodes.filter((_node, i) => listens[i]!.status === 'fulfilled');
  // A connection from or to an address that cannot be bound proves nothing about the network.
  const isBound = (node: Place, address: string): boolean => {
    const listen = listens[nodes.indexOf(node)]!;
    return listen.status === 'fulfilled' && listen.value[addressesOf(node).indexOf(address)] === null;
  };
  const examine = async (node: Place, listen: (typeof listens)[number]): Promise<Finding[]> => {
    const isSubject = subjects.includes(node.name);
    if (listen.status === 'rejected') return [untested(node.name, listen.reason, isSubject)];
    const unbound = unboundFindings(node, listen.value, isSubject);
    const others = able.filter((other) => other !== node && (isSubject || subjects.includes(other.name)));
    if (!isBound(node, node.address) || others.length === 0) return unbound;
    const tried = await Promise.all(
      others.map((other) => {
        const paths = pathsBetween(other, node);
        const bound = paths.filter(({ from, to }) => isBound(other, from) && isBound(node, to));
        return tryPaths(hostOf, other, node, isBound(other, other.address) ? bound : []);
      }),
    );
    const reached = tried.flat().length === 0 ? [] : [preferredFinding(node, tried)];
    return [...reached, ...(unbound.length > 0 ? unbound : fallbackFindings(node, tried))];
  };
  const findings = await Promise.all(nodes.map((node, i) => examine(node, listens[i]!)));
  await Promise.allSettled(able.map((node) => onOwnAddresses(node, 'close')));
  return findings.flat();
}

/** `whys`: for each of its addresses. The replica starts without a fallback. */
function unboundFindings(node: Place, whys: readonly (string | null)[], isSubject: boolean): Finding[] {
  const { name, port } = node;
  const remedy = 'correct the address or the port, or the host';
  return whys.flatMap((why, rank): Finding[] => {
    if (why === null) return [];
    const code = rank === 0 ? 'port' : 'fallback';
    const more = {
      what: `${code} of ${name}`,
      subject: `${name} at ${addressesOf(node)[rank]} port ${port}`,
    };
    return [findingOf(code, rank === 0 && isSubject ? 'bad' : 'warning', `${name} ${why}`, remedy, more)];
  });
}

function tryPaths(hostOf: HostOf, from: Place, to: Place, paths: readonly Path[]): Promise<Tried[]> {
  const hasSeveral = pathsBetween(from, to).length > 1;
  const attempt = async (path: Path): Promise<Tried> => {
    const source = (hasSeveral || path.isFallback) && { from: path.from };
    const why = await hostOf(from.name)
      .probePort({ step: 'dial', address: path.to, port: to.port, ...source })
      .catch((error: unknown) => asFalconError(error).message);
    return { ...path, by: from.name, why };
  };
  return Promise.all(paths.map(attempt));
}

/** `tried`: by each other member. An optional path need not work if another does. */
function preferredFinding({ name, port }: Place, tried: readonly (readonly Tried[])[]): Finding {
  const what = `port of ${name}`;
  const blocked = tried.flatMap((paths) => {
    const [first] = paths;
    const hasOther = first?.isOptional === true && paths.some(({ why }) => why === null);
    return first === undefined || first.why === null || hasOther ? [] : [first];
  });
  if (blocked.length > 0) return findingOf('port', 'bad', ...blockedPaths(what, name, port, blocked));
  const used = new Set(tried.flatMap((paths) => paths.find(({ why }) => why === null)?.to ?? []));
  const found = `TCP port ${port} of ${listed([...used])} is reachable`;
  return findingOf('port', 'good', found, '', { what, subject: name });
}

/** None if no other member has a fallback path to it. */
function fallbackFindings({ name, port }: Place, tried: readonly (readonly Tried[])[]): Finding[] {
  const what = `fallback of ${name}`;
  const fallbacks = tried.map((paths) => paths.filter(({ isFallback }) => isFallback));
  if (fallbacks.flat().length === 0) return [];
  const blocked = fallbacks.flatMap((paths) => {
    const noneWorks = paths.every(({ why }) => why !== null);
    return paths.filter(({ why, isOptional }) => why !== null && (noneWorks || !isOptional));
  });
  if (blocked.length > 0)
    return [findingOf('fallback', 'warning', ...blockedPaths(what, name, port, blocked))];
  const sources = fallbacks.flat().flatMap(({ from, why }) => (why === null ? [from] : []));
  return [
    findingOf('fallback', 'good', `it is reachable from ${listed(sources)}`, '', { what, subject: name }),
  ];
}

/** A host without a route sends nothing, so no firewall is to blame. */
function blockedPaths(
  what: string,
  name: string,
  port: number,
  blocked: readonly Tried[],
): [found: string, remedy: string, more: { what: string; subject: string }] {
  const unrouted = blocked.filter(({ why }) => why === 'ENETUNREACH');
  const dropped = blocked.filter((path) => !unrouted.includes(path));
  const textOf = (address: string): string => {
    const who = dropped.filter(({ to }) => to === address).map(({ by, why }) => `${by} (${why})`);
    return `TCP port ${port} of ${address} is blocked for ${listed(who)}`;
  };
  const found = [
    ...unrouted.map(({ by, to }) => `${by} has no route to ${to}`),
    ...[...new Set(dropped.map(({ to }) => to))].map(textOf),
  ];
  const remedies = [
    ...(unrouted.length > 0 ? [`give ${name} an address or a fallback on a network that they share`] : []),
    ...(dropped.length > 0
      ? [`check the link, and open the port in the firewalls of ${name} and between the hosts`]
      : []),
  ];
  const subject = `${name} at ${blocked.map(({ by, to }) => `${to} port ${port} from ${by}`).join(', ')}`;
  return [found.join('; '), remedies.join('; '), { what, subject }];
}

/** A member whose host is down must not keep a new one from joining. One whose host refuses the probe is a fault. */
function untested(name: string, error: unknown, isSubject: boolean): Finding {
  const { code, message } = asFalconError(error);
  const remedy = 'see whether ssh reaches it';
  if (isSubject) return findingOf('port', 'bad', message, remedy, { what: `port of ${name}`, subject: name });
  const isAway = code === 'HOST_UNREACHABLE' || code === 'DAEMON_TIMEOUT';
  const found = `the paths from and to ${name} were not tried: ${message}`;
  const more = { subject: name, canOverride: true };
  return isAway
    ? findingOf('peer', 'warning', found, remedy, more)
    : findingOf('peer', 'bad', found, `see ${falconCommand('help', code)}`, more);
}

/** What is wrong, in one line; null: nothing. */
export function blockedText(findings: readonly Finding[]): string | null {
  const bad = findings.filter(({ state }) => state === 'bad');
  return bad.length === 0 ? null : bad.map(({ found }) => found).join('; ');
}

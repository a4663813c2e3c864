/** Whether every host can connect to the port of every other member, over each of their paths. */
import type { NodeConfig } from '../api/config/config.js';
import type { Host } from '../hosts/host.js';
import type { PortProbeStep } from '../hosts/port-probe.js';
import { asFalconError } from '../lib/errors.js';
import { listed } from '../lib/names.js';
import { addressesOf, pathsBetween } from '../paths/pairs.js';
import type { Path } from '../paths/pairs.js';

/** As `falcon doctor` prints it. */
interface Finding {
  readonly what: string;
  readonly state: 'good' | 'warning' | 'bad';
  readonly found: string;
  readonly remedy: string;
}

type Place = Pick<NodeConfig, 'name' | 'address' | 'fallbacks' | 'port'>;
type HostOf = (node: string) => Pick<Host, 'probePort'>;

interface Tried extends Path {
  readonly by: string;
  /** null: it works. */
  readonly why: string | null;
}

/** One for each of `nodes`, and one for the fallbacks of each that has some. None if there is only one node. */
export async function portFindings(hostOf: HostOf, nodes: readonly Place[]): Promise<Finding[]> {
  if (nodes.length < 2) return [];
  const onOwnAddresses = (node: Place, step: PortProbeStep['step']): Promise<(string | null)[]> =>
    Promise.all(
      addressesOf(node).map((address) => hostOf(node.name).probePort({ step, address, port: node.port })),
    );
  const listens = await Promise.allSettled(nodes.map((node) => onOwnAddresses(node, 'listen')));
  const able = nodes.filter((_node, i) => listens[i]!.status === 'fulfilled');
  const examine = async (node: Place, listen: (typeof listens)[number]): Promise<Finding[]> => {
    const what = `port of ${node.name}`;
    if (listen.status === 'rejected') return [untested(what, node.name, listen.reason)];
    const [why = null] = listen.value;
    if (why !== null)
      return [
        { what, state: 'bad', found: `${node.name} ${why}`, remedy: 'correct the host, or falcon.json' },
      ];
    const others = able.filter((other) => other !== node);
    const tried = await Promise.all(others.map((other) => tryPaths(hostOf, other, node)));
    return [preferredFinding(node, tried), ...fallbackFindings(node, tried)];
  };
  const findings = await Promise.all(nodes.map((node, i) => examine(node, listens[i]!)));
  await Promise.allSettled(able.map((node) => onOwnAddresses(node, 'close')));
  return findings.flat();
}

function tryPaths(hostOf: HostOf, from: Place, to: Place): Promise<Tried[]> {
  const paths = pathsBetween(from, to);
  const attempt = async (path: Path): Promise<Tried> => {
    const source = (paths.length > 1 || path.isFallback) && { from: path.from };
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
  if (blocked.length > 0)
    return { what, state: 'bad', found: blockedPaths(port, blocked), remedy: firewallRemedy(name) };
  const used = new Set(tried.flatMap((paths) => paths.find(({ why }) => why === null)?.to ?? []));
  return {
    what,
    state: 'good',
    found: `TCP port ${port} of ${listed([...used])} is reachable`,
    remedy: '',
  };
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
    return [{ what, state: 'warning', found: blockedPaths(port, blocked), remedy: firewallRemedy(name) }];
  const sources = fallbacks.flat().flatMap(({ from, why }) => (why === null ? [from] : []));
  return [{ what, state: 'good', found: `it is reachable from ${listed(sources)}`, remedy: '' }];
}

function blockedPaths(port: number, blocked: readonly Tried[]): string {
  const textOf = (address: string): string => {
    const who = blocked.filter(({ to }) => to === address).map(({ by, why }) => `${by} (${why})`);
    return `TCP port ${port} of ${address} is blocked for ${listed(who)}`;
  };
  return [...new Set(blocked.map(({ to }) => to))].map(textOf).join('; ');
}

function firewallRemedy(name: string): string {
  return `open it in the firewalls of ${name} and between the hosts`;
}

function untested(what: string, name: string, error: unknown): Finding {
  const { code, message } = asFalconError(error);
  if (code !== 'METHOD_UNKNOWN')
    return { what, state: 'bad', found: message, remedy: 'see whether ssh reaches it' };
  return {
    what,
    state: 'warning',
    found: 'not tested: its release has no port test',
    remedy: `upgrade Falcon on ${name}`,
  };
}

/** What is wrong, in one line; null: nothing. */
export function blockedText(findings: readonly Finding[]): string | null {
  const bad = findings.filter(({ state }) => state === 'bad');
  return bad.length === 0 ? null : bad.map(({ found }) => found).join('; ');
}

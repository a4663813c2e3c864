/** Whether every host can connect to the port of every other member. */
import type { NodeConfig } from '../api/config/config.js';
import type { Host } from '../hosts/host.js';
import type { PortProbeStep } from '../hosts/port-probe.js';
import { asFalconError } from '../lib/errors.js';

/** As `falcon doctor` prints it. */
interface Finding {
  readonly what: string;
  readonly state: 'good' | 'warning' | 'bad';
  readonly found: string;
  readonly remedy: string;
}

type Place = Pick<NodeConfig, 'name' | 'address' | 'port'>;
type HostOf = (node: string) => Pick<Host, 'probePort'>;

/** One for each of `nodes`; none if there is only one. */
export async function portFindings(hostOf: HostOf, nodes: readonly Place[]): Promise<Finding[]> {
  if (nodes.length < 2) return [];
  const probe = (on: Place, step: PortProbeStep['step'], { address, port }: Place): Promise<string | null> =>
    hostOf(on.name).probePort({ step, address, port });
  const listens = await Promise.allSettled(nodes.map((node) => probe(node, 'listen', node)));
  const able = nodes.filter((_node, i) => listens[i]!.status === 'fulfilled');
  const examine = async (node: Place, listen: PromiseSettledResult<string | null>): Promise<Finding> => {
    const { name, address, port } = node;
    const what = `port of ${name}`;
    if (listen.status === 'rejected') return untested(what, name, listen.reason);
    if (listen.value !== null)
      return {
        what,
        state: 'bad',
        found: `${name} ${listen.value}`,
        remedy: 'correct the host, or falcon.json',
      };
    const others = able.filter((other) => other !== node);
    const failures = await Promise.all(
      others.map(async (other) => {
        const why = await probe(other, 'dial', node).catch((error: unknown) => asFalconError(error).message);
        return why === null ? [] : [`${other.name} (${why})`];
      }),
    );
    const place = `TCP port ${port} of ${address}`;
    if (failures.flat().length === 0)
      return { what, state: 'good', found: `${place} is reachable`, remedy: '' };
    const found = `${place} is blocked for ${failures.flat().join(' and ')}`;
    return { what, state: 'bad', found, remedy: `open it in the firewalls of ${name} and between the hosts` };
  };
  const findings = await Promise.all(nodes.map((node, i) => examine(node, listens[i]!)));
  await Promise.allSettled(able.map((node) => probe(node, 'close', node)));
  return findings;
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

/** Reserves what a command chooses for a new replica on its hosts, until the command ends (src/hosts/reservations.ts). */
import type { Choice } from '../../hosts/reservations.js';
import { sessionWith } from '../../hosts/sessions.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';

/** By hosts: a command that describes its VM twice must keep the port that it has rehearsed. */
const chosenPorts = new Map<string, number>();

/** Fewer than the reservations that one session may hold. */
const portsTriedMax = 200;

/** `hosts`: ssh destinations. false: one of them has it in use or reserved. Errors: HOST_UNREACHABLE, VERSION_MISMATCH. */
export async function reserveOn(hosts: readonly string[], choice: Choice): Promise<boolean> {
  // In one order, so that one of two commands wins on all hosts.
  for (const ssh of hosts.toSorted()) {
    try {
      if (!(await sessionWith(ssh).request('reserve', choice, bounds.hostFactsMs))) return false;
    } catch (error) {
      if (asFalconError(error).code !== 'METHOD_UNKNOWN') throw error;
      throw new FalconError('VERSION_MISMATCH', `upgrade Falcon on ${ssh}`, { cause: error });
    }
  }
  return true;
}

/** The lowest port from `first` on that is free on all `hosts`. `used`: ports that need no try. Errors: USAGE, those of reserveOn. */
export async function reservePort(
  hosts: readonly string[],
  first: number,
  used: readonly number[],
): Promise<number> {
  const key = hosts.toSorted().join(' ');
  const range = Array.from({ length: used.length + portsTriedMax }, (_, index) => first + index);
  const candidates = range.filter((port) => !used.includes(port)).slice(0, portsTriedMax);
  for (const port of new Set([chosenPorts.get(key) ?? [], candidates].flat())) {
    if (!(await reserveOn(hosts, { kind: 'port', value: String(port) }))) continue;
    chosenPorts.set(key, port);
    return port;
  }
  throw new FalconError('USAGE', `no port is free on all of ${listed(hosts)}; are two of them one machine?`);
}

/**
 * Hosts that exist as a file each: what they answer, and what becomes of them when their power is switched.
 * For tests through the real command line, and for trying thresholds. The file is JSON, may be edited at any
 * time, and remembers each order to the BMC.
 */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';

import type { Activity, HostRecord, Power, VmPlace } from '../fleet/types.js';
import { sleep } from '../lib/time.js';
import type { HostProvider, Hosts, PowerControl, SeenMember, VmProvider } from './providers.js';

export interface SimulatedHost {
  /** hangs: it takes requests and answers none. */
  readonly health: 'well' | 'silent' | 'hangs';
  /** What neighbours see of it. */
  readonly activity: Activity;
  readonly power: Power;
  /** broken: it does not come back from a reset. */
  readonly broken: boolean;
  /** refuses: wrong password. lies: it reports success without acting. hangs: no answer. */
  readonly control: 'obeys' | 'refuses' | 'lies' | 'hangs';
  readonly boots: number;
  /** The requests to its BMC, oldest first. */
  readonly orders: readonly string[];
  /** How long a replica takes to come to it. */
  readonly moveMs: number;
}

const untouched: SimulatedHost = {
  ...{ health: 'well', activity: 'inactive', power: 'on', broken: false, control: 'obeys' },
  ...{ boots: 1, orders: [], moveMs: 200 },
};

export function readSimulated(path: string): SimulatedHost {
  const text = existsSync(path) ? readFileSync(path, 'utf8') : '{}';
  return { ...untouched, ...(JSON.parse(text) as Partial<SimulatedHost>) };
}

export function changeSimulated(path: string, change: Partial<SimulatedHost>): void {
  const unfinished = `${path}.new`;
  writeFileSync(unfinished, `${JSON.stringify({ ...readSimulated(path), ...change }, null, 2)}\n`);
  renameSync(unfinished, path);
}

/** Until the caller aborts. */
function hang(signal: AbortSignal): Promise<never> {
  return new Promise((_, reject) => {
    const end = (): void => reject(new Error('no answer in time'));
    if (signal.aborted) end();
    else signal.addEventListener('abort', end, { once: true });
  });
}

export const simulatedHosts: HostProvider = {
  async health({ reach }, signal) {
    const { health, power, boots } = readSimulated(reach);
    if (health === 'hangs') return hang(signal);
    if (health !== 'well' || power !== 'on') throw new Error('no answer');
    return Promise.resolve(String(boots));
  },
  activity: ({ reach }) => {
    const { power, activity } = readSimulated(reach);
    return Promise.resolve(power === 'off' ? 'inactive' : activity);
  },
};

export class SimulatedPower implements PowerControl {
  private readonly path: string;

  constructor({ reach }: HostRecord) {
    this.path = reach;
  }

  async status(signal: AbortSignal): Promise<Power> {
    const { control, power } = readSimulated(this.path);
    if (control === 'hangs') return hang(signal);
    if (control === 'refuses') throw new Error('wrong password');
    return Promise.resolve(power);
  }

  off(signal: AbortSignal): Promise<void> {
    return this.obey('off', signal, { power: 'off', health: 'silent' });
  }

  reset(signal: AbortSignal): Promise<void> {
    const { boots, broken } = readSimulated(this.path);
    const health = broken ? 'silent' : 'well';
    return this.obey('reset', signal, { power: 'on', health, boots: boots + 1 });
  }

  private async obey(order: string, signal: AbortSignal, becomes: Partial<SimulatedHost>): Promise<void> {
    const { control, orders } = readSimulated(this.path);
    changeSimulated(this.path, { orders: [...orders, order] });
    if (control === 'hangs') return hang(signal);
    if (control === 'refuses') throw new Error('wrong password');
    if (control === 'obeys') changeSimulated(this.path, becomes);
  }
}

/** Its members live as long as their hosts do; the first of those serves. */
export const simulatedVms: VmProvider = {
  look: ({ members }, hosts) => Promise.resolve(statesOf(members, hosts)),
  async move(_vm, { to }, hosts) {
    const host = hosts.named(to);
    const { health, moveMs } = readSimulated(host?.reach ?? '');
    await sleep(moveMs);
    if (health !== 'well') throw new Error(`${to} does not answer`);
  },
};

function statesOf(members: readonly VmPlace[], hosts: Hosts): SeenMember[] {
  const lives = ({ host }: VmPlace): boolean => {
    const { health, power } = readSimulated(hosts.named(host)?.reach ?? '');
    return health === 'well' && power === 'on';
  };
  const first = members.find(lives);
  return members.map(({ node, host }) => {
    const state = !lives({ node, host }) ? 'away' : host === first?.host ? 'serves' : 'whole';
    return { node, host, state };
  });
}

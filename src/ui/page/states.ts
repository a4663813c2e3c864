/** How each state of a VM looks. Each has a shape of its own, so none is distinguished by its colour alone. */
import type { VmView } from '../schemas.js';
import { svg, type Tone } from './dom.js';

type State = VmView['health']['state'];

interface Look {
  readonly tone: Tone;
  /** The lowest is listed first. */
  readonly rank: number;
  /** A path in a square of 24. */
  readonly icon: string;
}

const shield = 'M12 2.5l8 3v6c0 4.8-3.2 8.4-8 10-4.8-1.6-8-5.2-8-10v-6z';
const circle = 'M12 2.5a9.5 9.5 0 1 0 0 19 9.5 9.5 0 1 0 0-19z';

const looks: Readonly<Record<State, Look>> = {
  DOWN: { tone: 'bad', rank: 0, icon: 'M8 2.5h8L21.5 8v8L16 21.5H8L2.5 16V8zM8.5 8.5l7 7m0-7l-7 7' },
  UNKNOWN: { tone: 'none', rank: 1, icon: `${circle}M9 9.5a3 3 0 1 1 4.5 2.6c-1 .6-1.5 1-1.5 2M12 17.2v.1` },
  UNPROTECTED: { tone: 'risk', rank: 2, icon: 'M12 3l10 17.5H2zM12 9.5v5M12 17.4v.1' },
  DEGRADED: { tone: 'warn', rank: 3, icon: `${shield}M8.5 11.5h7` },
  STOPPED: { tone: 'none', rank: 5, icon: 'M12 3v9M7 6a8.5 8.5 0 1 0 10 0' },
  PROTECTED: { tone: 'good', rank: 6, icon: `${shield}M8.3 11.8l2.7 2.7 4.8-5.2` },
};

export function lookOf({ health: { state, action, remedy } }: Pick<VmView, 'health'>): Look {
  // A protected VM has advice if, for example, its backups fail or its primary keeps changing.
  const hasWarning = state === 'PROTECTED' && (remedy !== null || action !== undefined);
  return hasWarning ? { ...looks[state], tone: 'warn', rank: 4 } : looks[state];
}

export function stateName({ health, standby }: Pick<VmView, 'health' | 'standby'>): string {
  return standby === null ? health.state : 'STANDBY';
}

export function stateIcon({ icon }: Look): Element {
  return svg('svg', { class: 'icon', viewBox: '0 0 24 24', 'aria-hidden': 'true' }, svg('path', { d: icon }));
}

/** What is left of a VM without current data: its names and devices. */
export function withoutStatus(vm: VmView, reason: string): VmView {
  const nothing = { standing: null, connected: false, fault: null, resync: null, replica: null, error: null };
  return {
    ...vm,
    health: { state: 'UNKNOWN', reason, remedy: null },
    ...{ primary: null, failures: null, outage: null, usage: null },
    ...{ schedule: null, standby: null, backups: null, action: null },
    hosts: vm.hosts.map((host) => ({ ...host, ...nothing })),
  };
}

/** The list of VMs, and the name and protection of one. */
import type { VmView } from '../schemas.js';
import { html } from './dom.js';
import type { Child, Tone } from './dom.js';
import { sentence } from './format.js';

type Health = VmView['health'];

const tones: Readonly<Record<Health['state'], Tone>> = {
  PROTECTED: 'good',
  DEGRADED: 'warn',
  UNPROTECTED: 'bad',
  DOWN: 'bad',
  STOPPED: 'warn',
  UNKNOWN: 'none',
};

/** A protected VM has advice if, for example, its backups fail or its primary keeps changing. */
function toneOf({ state, action, remedy }: Health): Tone {
  return state === 'PROTECTED' && (remedy !== null || action !== undefined) ? 'warn' : tones[state];
}

/** What is left of a VM without current data: its names. */
export function withoutStatus(vm: VmView, reason: string): VmView {
  return {
    ...vm,
    health: { state: 'UNKNOWN', reason, remedy: null },
    primary: null,
    failures: null,
    backups: null,
    action: null,
    hosts: vm.hosts.map(({ name, address }) => ({
      name,
      address,
      standing: null,
      resync: null,
      replica: null,
      error: null,
    })),
  };
}

export function vmLink({ id, name, directory, health }: VmView, selected: boolean): Element {
  return html(
    'a',
    {
      href: `#vm=${id}`,
      title: directory,
      'data-tone': toneOf(health),
      'aria-current': selected && 'page',
    },
    html('strong', {}, name),
    html('small', {}, health.state),
  );
}

export function vmTitle({ name, directory, guest }: VmView): Child[] {
  const facts = guest === null ? [] : [guest.address, `${guest.cpus} vCPU`, `${guest.memoryMiB} MiB`];
  return [html('h1', {}, name), html('span', { class: 'muted' }, [...facts, directory].join(' · '))];
}

export function healthBanner(health: Health): Element {
  const { state, reason, action, remedy } = health;
  return html(
    'div',
    { class: 'banner', 'data-tone': toneOf(health) },
    html('strong', {}, state),
    html(
      'div',
      {},
      html('p', {}, sentence(reason)),
      action === undefined ? null : html('p', {}, action),
      remedy === null ? null : html('p', {}, 'Run: ', html('code', {}, remedy)),
    ),
  );
}

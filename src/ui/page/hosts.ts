/** A panel for each host of a VM. It shows the primary's verdict, so it is the same on every member's page. */
import type { HostView, VmView } from '../schemas.js';
import type { Button } from './actions.js';
import { badge, html, type Tone } from './dom.js';
import { clock, duration } from './format.js';
import { lacksSsh } from './offers.js';

type Standing = readonly [name: string, tone: Tone, meaning: string];

const standings: Readonly<Record<string, Standing>> = {
  'in-sync': ['in sync', 'good', 'Ready to take over'],
  'out-of-sync': ['out of sync', 'warn', 'Needs a checkpoint to take over'],
  syncing: ['syncing', 'warn', 'Receives the guest'],
  'no-guest': ['no guest', 'warn', 'Has no replica of the guest'],
  witness: ['voting', 'good', 'Breaks ties, and runs no guest'],
  stopped: ['stopped', 'none', 'Shut down with the VM'],
  faulty: ['faulty', 'bad', 'Cannot take over'],
  incompatible: ['incompatible', 'bad', 'Cannot take over'],
  unreachable: ['unreachable', 'bad', 'The primary cannot reach it'],
};

export function hostCard(vm: VmView, host: HostView, button: Button): Element {
  const { name, address, witness, fault } = host;
  const [standing, tone, meaning] = standingOf(vm, host);
  const isPrimary = name === vm.primary;
  const role = isPrimary ? 'primary' : witness ? 'witness' : vm.primary === null ? null : 'backup';
  return html(
    'article',
    { class: 'card host', 'data-tone': tone, 'aria-label': name },
    html(
      'header',
      {},
      html('h3', {}, name),
      role === null ? null : badge(role, isPrimary ? 'accent' : 'none'),
      html('span', { class: 'end' }, badge(standing, tone)),
    ),
    html('p', {}, fault === null ? meaning : `${fault.code}: ${fault.message}`),
    resyncProgress(host),
    html(
      'footer',
      {},
      html('span', { class: 'muted' }, lacksSsh(host) ? `${address} · no ssh from here` : address),
      hostButton(vm, host, button),
    ),
  );
}

function standingOf({ primary, outage, standby }: VmView, host: HostView): Standing {
  const { name, standing, connected, error } = host;
  if (standby !== null) {
    const pointAt = standby.hosts.find(({ node }) => node === name)?.pointAt ?? null;
    if (host.witness) return ['standby', 'none', 'Keeps no disks'];
    return pointAt === null
      ? ['no point', 'warn', 'Not updated yet, or not reachable']
      : ['standby', 'none', `Has the disks of ${clock(pointAt)}`];
  }
  if (standing !== null && outage?.cause === 'stopped' && standing === 'no-guest')
    return standings['stopped']!;
  if (isNotRunning(host) && standing !== 'stopped') return ['not running', 'bad', error?.message ?? ''];
  if (standing === null) {
    const keeps = outage?.keptOn.includes(name) === true ? "Keeps the guest's memory, and waits" : 'Waits';
    if (connected) return ['connected', 'warn', `${keeps} for a primary`];
    // Without any replica's report, a failed ssh proves little about a host.
    return error === null || outage === null
      ? ['unknown', 'none', error?.message ?? 'No current status']
      : ['unreachable', 'bad', error.message];
  }
  if (name === primary && standing === 'in-sync') return ['in sync', 'good', 'Runs the guest'];
  return standings[standing] ?? [standing, 'none', ''];
}

/** Its host has reported that. The primary's verdict can lag that. */
function isNotRunning({ error }: HostView): boolean {
  return error?.code === 'DAEMON_UNREACHABLE';
}

function hostButton(vm: VmView, host: HostView, button: Button): Element | null {
  if (isNotRunning(host) && vm.hosts.some(({ connected }) => connected)) return button('start', host.name);
  const canLead = vm.primary !== null && host.name !== vm.primary && host.connected && !host.witness;
  return canLead ? button('transfer', host.name) : null;
}

function resyncProgress({ resync }: HostView): Element | null {
  if (resync === null) return null;
  const { bytes, ofBytes, leftMs } = resync;
  return html(
    'label',
    { class: 'resync' },
    html('progress', { value: String(bytes), max: String(ofBytes) }),
    html('span', { class: 'muted' }, `${Math.floor((100 * bytes) / ofBytes)} %, ${duration(leftMs)} left`),
  );
}

/** A card for each host of a VM. */
import type { HostView, VmView } from '../schemas.js';
import { badge, html } from './dom.js';
import type { Tone } from './dom.js';
import { duration } from './format.js';

const standings: Readonly<Record<string, readonly [text: string, tone: Tone]>> = {
  'in-sync': ['in sync', 'good'],
  'out-of-sync': ['out of sync', 'warn'],
  syncing: ['syncing', 'warn'],
  'no-guest': ['no guest', 'warn'],
  witness: ['votes only', 'good'],
  stopped: ['stopped', 'none'],
  faulty: ['faulty', 'bad'],
  incompatible: ['incompatible CPU', 'bad'],
  unreachable: ['unreachable', 'bad'],
};

/** `locked`: why leadership cannot be transferred from this page now. */
export function hostCard(vm: VmView, host: HostView, locked: string | null): Element {
  const { name, address, replica } = host;
  const [standing, tone] = standingOf(host);
  const isPrimary = name === vm.primary;
  const canLead = !isPrimary && vm.primary !== null && replica?.role === 'backup';
  const role = replica && `${replica.passive ? 'passive ' : ''}${replica.role}`;
  const button = { 'data-transfer': name, disabled: locked !== null, title: locked ?? false };
  return html(
    'article',
    { class: 'card host', 'data-tone': tone, 'aria-label': name },
    html(
      'header',
      {},
      html('h2', {}, name),
      role === null ? null : badge(role, isPrimary ? 'accent' : 'none'),
      html('span', { class: 'end' }, badge(standing, tone)),
    ),
    details(host),
    resyncProgress(host),
    pathList(host),
    html(
      'footer',
      {},
      html('span', { class: 'muted' }, address),
      canLead ? html('button', button, 'Make primary') : null,
    ),
  );
}

function standingOf({ standing, replica, error }: HostView): readonly [text: string, tone: Tone] {
  if (standing === null) return error === null ? ['unknown', 'none'] : ['no response', 'bad'];
  const [text, tone] = standings[standing] ?? [standing, 'none'];
  // The primary's verdict can lag a failure that this poll has seen already.
  return replica === null && tone === 'good' ? ['no response', 'warn'] : [text, tone];
}

function details({ standing, replica, error }: HostView): Element {
  if (standing === 'stopped') return html('p', { class: 'muted' }, 'Shut down with the VM');
  if (replica === null)
    return html(
      'p',
      { class: 'muted' },
      error === null ? 'No current data' : `${error.code}: ${error.message}`,
    );
  const facts = {
    View: String(replica.view),
    Commit: replica.commitOp.toLocaleString('en'),
    Lag: replica.lagOps.toLocaleString('en'),
    Guest: replica.guest === 'filling' ? 'syncing' : replica.guest,
    Uptime: duration(replica.uptimeMs),
  };
  const items = Object.entries(facts).map(([term, value]) =>
    html('div', {}, html('dt', {}, term), html('dd', {}, value)),
  );
  return html('dl', {}, ...items);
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

const pathTones: Readonly<Record<string, Tone>> = { active: 'good', down: 'bad' };

function pathList({ replica }: HostView): Element | null {
  const items = (replica?.paths ?? []).map(({ peer, to, fabric, state }) =>
    html(
      'li',
      {},
      html('span', {}, `to ${peer}`),
      html('span', { class: 'muted' }, `${to}, ${fabric}`),
      html('span', { class: 'end' }, badge(state, pathTones[state] ?? 'none')),
    ),
  );
  return items.length === 0 ? null : html('ul', { class: 'paths', 'aria-label': 'Paths' }, ...items);
}

/** What each request does to a VM, which decides how the VM's lock applies to it. */
import type { AdminMethod } from '../api/admin/admin-requests.js';
import { isRecord } from '../api/schema.js';
import type { HostMethod } from './host-requests.js';

/**
 * `read`: the lock does not apply.
 * `free`: a step that the engine or a host's boot may take at any time. It needs no lock, but a command that has lost its own
 * cannot take it.
 * `change`: a step that needs the lock. One that brings none takes this host's for as long as it runs.
 */
export type Effect = 'read' | 'free' | 'change';

export const adminEffects: Readonly<Record<AdminMethod, Effect>> = {
  ...each('read', ['status', 'verdict', 'divergence', 'survivor', 'config', 'secret', 'latencies', 'events']),
  ...each('read', ['check-medium', 'probe-device', 'fleet', 'fleet-events']),
  ...each('read', ['verify', 'audit', 'scrub', 'check-disks', 'disks-equal', 'dump', 'agent']),
  ...each('read', ['backup-now', 'disk-mark', 'disk-history', 'fs-freeze', 'fs-thaw']),
  ...each('free', ['transfer-leader', 'sync', 'reserve', 'keep-disks', 'depart', 'report', 'fleet-order']),
  ...each('change', ['shutdown', 'power', 'restart-vm', 'boot', 'discard', 'allow-migration']),
  ...each('change', ['member', 'member-add', 'member-remove', 'recover', 'reload-peers', 'change-safety']),
  ...each('change', ['grow-disk', 'reshape', 'hot-plug', 'change-medium', 'release-medium']),
  ...each('change', ['backup-target', 'backup-repository', 'backup-schedule']),
};

export const hostEffects: Readonly<Record<Exclude<HostMethod, 'ask'>, Effect>> = {
  ...each('read', ['journal', 'fate', 'config', 'disks', 'targets', 'secrets', 'installed', 'clear-backup']),
  ...each('read', ['facts', 'try-start', 'check-shape', 'rehearse-disk-move', 'rdma-probe', 'port-probe']),
  ...each('read', ['survey', 'reserve', 'cpu', 'cpu-offer', 'holder', 'link', 'route']),
  ...each('read', ['health', 'activity', 'clusters', 'leftovers']),
  ...each('read', ['lock', 'keep-lock', 'unlock', 'break-lock', 'abort-launch']),
  // These concern no replica that exists: one that is arriving, or the self-test's own.
  ...each('read', [
    'accept',
    'refuse',
    'selftest-open',
    'selftest-exchange',
    'selftest-kill',
    'selftest-close',
  ]),
  // It runs a command, which takes the lock itself.
  ...each('read', ['move-member']),
  ...each('free', ['start', 'start-alone', 'launch']),
  ...each('change', ['restart', 'stop', 'stop-all', 'undo-start', 'destroy', 'leave', 'retire']),
  ...each('change', ['configure', 'change-secret', 'permit', 'switch-disks', 'disk-session']),
};

/** Values of the parameter `step` with which a request changes nothing. */
export const readingSteps: readonly unknown[] = ['check', 'room', 'open', 'examine', 'read', 'requireRoom'];

/** An unknown request is refused, so it counts as a read. */
export function effectOf(method: string, params: unknown): Effect {
  const given = isRecord(params) ? params : {};
  // The fleet has let go of the VM by then, so a refusal would leave nobody to start it.
  if (method === 'permit' && given['always'] === true) return 'free';
  if (method !== 'ask') return effectIn(hostEffects, method, given);
  return effectIn(adminEffects, String(given['method']), given['params']);
}

function effectIn(table: Readonly<Record<string, Effect>>, method: string, params: unknown): Effect {
  if (!Object.hasOwn(table, method) || (isRecord(params) && readingSteps.includes(params['step'])))
    return 'read';
  return table[method]!;
}

function each<const Method extends string>(
  effect: Effect,
  methods: readonly Method[],
): Record<Method, Effect> {
  return Object.fromEntries(methods.map((method) => [method, effect])) as Record<Method, Effect>;
}

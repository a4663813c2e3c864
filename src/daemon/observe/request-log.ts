/** Journals the admin requests that change something, with their outcome and duration. */
import type { AdminMethod, AdminParams } from '../../api/admin/admin-requests.js';
import type { AdminHandlers } from '../../api/admin/server.js';
import { asFalconError } from '../../lib/errors.js';
import type { Recorder } from './recorder.js';

/** Their parameters are journaled, so none of them may take a secret. The guard journals `report` itself. */
const actions: readonly AdminMethod[] = [
  'shutdown',
  'transfer-leader',
  'sync',
  'verify',
  'audit',
  'scrub',
  'check-disks',
  'member',
  'member-add',
  'member-remove',
  'recover',
  'boot',
  'power',
  'restart-vm',
  'grow-disk',
  'reshape',
  'change-safety',
  'backup-schedule',
  'backup-now',
  'dump',
  'discard',
  'agent',
];

export function withRequestLog(handlers: AdminHandlers, recorder: Pick<Recorder, 'record'>): AdminHandlers {
  const restarts = new RestartOrders();
  const shown = (method: AdminMethod, params: object): object | null => {
    if (method === 'restart-vm') return restarts.shown(params as AdminParams<'restart-vm'>);
    if (method === 'member-add') return { node: (params as AdminParams<'member-add'>).node.name };
    // Its arguments may hold a password.
    if (method === 'agent') return { execute: (params as AdminParams<'agent'>).execute };
    if (method === 'reshape') return (params as AdminParams<'reshape'>).step === 'commit' ? {} : null;
    if (method === 'audit' && (params as AdminParams<'audit'>).checkpoints === undefined) return null;
    return params;
  };
  const logged = actions.flatMap((method) => {
    const handler = handlers[method] as ((params: object) => unknown) | undefined;
    if (handler === undefined) return [];
    const run = async (params: object): Promise<unknown> => {
      const journaled = shown(method, params);
      if (journaled === null) return await handler(params);
      // Stamped with its beginning, so that it precedes what it causes.
      const at = new Date();
      const startedAt = performance.now();
      const detail = [method, ...parameters(journaled)].join(' ');
      const record = (reason: string, failed: boolean): void => {
        const durationMs = performance.now() - startedAt;
        recorder.record({ source: 'operator', event: 'request', at, detail, reason, failed, durationMs });
      };
      try {
        const result = await handler(params);
        record('done', false);
        return result;
      } catch (error) {
        const { code, message } = asFalconError(error);
        // The command retries at the primary.
        if (code !== 'NOT_PRIMARY') record(method === 'agent' ? code : `${code}: ${message}`, true);
        throw error;
      }
    };
    return [[method, run] as const];
  });
  return { ...handlers, ...Object.fromEntries(logged) };
}

/** `falcon reboot` repeats its order until the next boot has begun. Only the first is an action. */
class RestartOrders {
  private last = { order: '', until: 0 };

  shown({ how, bootOp, forMs }: AdminParams<'restart-vm'>): object | null {
    if (bootOp === undefined) return null;
    const [order, now] = [`${how} ${bootOp}`, performance.now()];
    if (order === this.last.order && now < this.last.until) return null;
    this.last = { order, until: now + forMs };
    return { how };
  }
}

function parameters(params: object): string[] {
  return Object.entries(params)
    .filter(([, value]) => value !== null && value !== undefined)
    .map(([key, value]) => `${key}=${typeof value === 'string' ? value : JSON.stringify(value)}`);
}

/** Journals the admin requests that change something, with their outcome and duration. */
import type { AdminMethod } from '../api/admin-requests.js';
import type { AdminHandlers } from '../api/server.js';
import { asFalconError } from '../lib/errors.js';
import type { Recorder } from './recorder.js';

/** Their parameters are journaled, so none of them may take a secret. The guard journals `report` itself. */
const actions: readonly AdminMethod[] = [
  'shutdown',
  'transfer-leader',
  'sync',
  'verify',
  'check-disks',
  'member',
  'boot',
  'power',
  'grow-disk',
  'change-safety',
  'dump',
  'discard',
];

export function withRequestLog(handlers: AdminHandlers, recorder: Pick<Recorder, 'record'>): AdminHandlers {
  const logged = actions.flatMap((method) => {
    const handler = handlers[method] as ((params: object) => unknown) | undefined;
    if (handler === undefined) return [];
    const run = async (params: object): Promise<unknown> => {
      // Stamped with its beginning, so that it precedes what it causes.
      const at = new Date();
      const startedAt = performance.now();
      const detail = [method, ...parameters(params)].join(' ');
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
        // The command goes on to ask the primary.
        if (code !== 'NOT_PRIMARY') record(`${code}: ${message}`, true);
        throw error;
      }
    };
    return [[method, run] as const];
  });
  return { ...handlers, ...Object.fromEntries(logged) };
}

function parameters(params: object): string[] {
  return Object.entries(params)
    .filter(([, value]) => value !== null && value !== undefined)
    .map(([key, value]) => `${key}=${typeof value === 'string' ? value : JSON.stringify(value)}`);
}

/** Replaces src/operations/archive/vm-points.ts: the VM has one repository, which has every point. */
export * from '../../../../src/operations/archive/vm-points.js';

export function locatePoint(_place: unknown, choice: unknown): Promise<object> {
  return Promise.resolve({ repository: { target: { ssh: null, directory: '/points' }, host: null }, choice });
}

export function scheduledRepository(): Promise<null> {
  return Promise.resolve(null);
}

/** Replaces src/operations/archive/snapshot.ts: the VM has one repository, and a point takes a second to store. */
import { sleep } from '../../../../src/lib/time.js';

export * from '../../../../src/operations/archive/snapshot.js';

export function currentRepository(): Promise<object> {
  return Promise.resolve({ target: { ssh: null, directory: '/points' }, host: null });
}

export function storePoint(): Promise<void> {
  return sleep(1000);
}

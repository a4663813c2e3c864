/** A side job for a test, and what it has reported. */
import { SideJob } from '../../src/lib/side-job.js';

export function testJob(t: { teardown(handler: () => void): void }, warnings: string[] = []): SideJob {
  const job = new SideJob('test', (text) => warnings.push(text));
  t.teardown(() => job.stop());
  return job;
}

export const never = (): Promise<never> => new Promise(() => undefined);

export function planted(): never {
  throw new Error('planted');
}

/** falcond, which on SIGUSR2 injects the fault that the file `job-fault` names into each of its side jobs. */
import { readFileSync, stat } from 'node:fs';

import { ReplicaEngine } from '../../src/engine/replica.js';
import { assert } from '../../src/lib/assert.js';
import { bounds } from '../../src/lib/bounds.js';
import { inEngine, SideJob } from '../../src/lib/side-job.js';
import { never } from './jobs.js';

const jobs = new Set<SideJob>();
for (const method of ['run', 'read'] as const) {
  const apply = (target: (...args: never[]) => void, job: SideJob, args: unknown[]): void => {
    jobs.add(job);
    Reflect.apply(target, job, args);
  };
  Reflect.set(SideJob.prototype, method, new Proxy(Reflect.get(SideJob.prototype, method), { apply }));
}

const thrower = (text: string) => (): never => {
  throw new Error(text);
};

const faults = {
  timer: () => setTimeout(thrower('timer')),
  callback: () => stat('.', thrower('callback')),
  promise: () => void Promise.resolve().then(thrower('promise')),
  hang: (job: SideJob) => job.every(1, never, 10),
  flood: (job: SideJob) => {
    let steps = 0;
    job.every(1, () => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
      if (++steps === 30) throw new Error('flood');
    });
  },
  invariant: () => setTimeout(() => assert(false, 'invariant')),
  call: () => inEngine(thrower('call')),
  tick: () => (ReplicaEngine.prototype.tick = thrower('tick')),
};
export type JobFault = keyof typeof faults;

process.on('SIGUSR2', () => {
  Object.assign(bounds, { jobBackOffMaxMs: 1 });
  const fault = faults[readFileSync('job-fault', 'utf8') as JobFault];
  // After the restarts that are due.
  setTimeout(() => jobs.forEach((job) => job.isUp && job.run(() => fault(job))), 5);
});

await import('../../src/daemon/main.js');

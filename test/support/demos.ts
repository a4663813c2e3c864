/** The demo, as its users run it: what it prints, what it exits with, what it leaves. */
import { readdirSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import type t from 'tap';

import type { Service } from '../../cluster/demo/options.js';
import { findProcesses } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { runLong } from './live-cluster.js';

type Test = Parameters<Parameters<typeof t.test>[0]>[0];

export const demo = join(repositoryRoot, 'cluster/demo/run');

/** What demos have left on this machine: directories, shared memory, namespaces, processes. */
export function leftovers(): string[] {
  const named = (directory: string, pattern: RegExp): string[] => {
    try {
      return readdirSync(directory).filter((name) => pattern.test(name));
    } catch {
      return [];
    }
  };
  return [
    ...named(tmpdir(), /^falcon-demo-/),
    ...named('/dev/shm', /^falcon-demo-/),
    ...named('/run/netns', /^falcon-[0-9a-f]{8}-/),
    ...findProcesses('qemu', 'falcon-demo-').map((pid) => `qemu ${pid}`),
    ...findProcesses('node', 'falcon-demo-').map((pid) => `node ${pid}`),
  ];
}

const before = leftovers();

/** Redis loses so many primaries. */
export async function expectDemo(
  t: Test,
  env: NodeJS.ProcessEnv,
  replicas: number,
  kills: number,
): Promise<void> {
  const { status, out, err } = await runLong(demo, [], { ...env, JSON: '1' });
  t.equal(status, 0, err.slice(-2000));
  const lines = out.trimEnd().split('\n');
  const report = JSON.parse(lines.at(-1) ?? '') as Record<string, unknown>;
  t.match(report, {
    acked: Number,
    lost: 0,
    wrong: 0,
    connection_survived: true,
    outage_ms: Number,
    old_primary: /^h\d$/,
    new_primary: /^h\d$/,
    replicas,
    ok: true,
  });
  t.ok((report['acked'] as number) > 100, `${report['acked'] as number} writes acknowledged`);
  t.not(report['old_primary'], report['new_primary']);
  t.equal((err.match(/^demo: killed h\d/gm) ?? []).length, kills);
  t.match(out, /connection survived +yes/, 'the report for people comes as well');
  t.same(leftovers(), before);
  t.comment(lines.slice(0, -1).join('\n'));
}

/** What the service says follows from random numbers, or from what others outside have answered. */
export async function expectService(t: Test, service: Service): Promise<void> {
  const env = { SERVICE: service, SEED: '7', KILLS: '2', JSON: '1' };
  const { status, out, err } = await runLong(demo, [], env);
  t.equal(status, 0, err.slice(-2000));
  const report = JSON.parse(out.trimEnd().split('\n').at(-1) ?? '') as Record<string, unknown>;
  t.match(report, { ok: true, wrong: 0, broken: 0 });
  t.same(report['trouble'], []);
  t.ok((report['replies'] as number) > 10, `${report['replies'] as number} replies`);
  t.ok((report['sessions'] as number) > 0, `${report['sessions'] as number} sessions`);
  t.equal((err.match(/^demo: killed h\d/gm) ?? []).length, 2);
  t.same(leftovers(), before);
}

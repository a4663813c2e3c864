/** The demo, as its users run it: what it prints, what it exits with, what it leaves. */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import type t from 'tap';

import type { Service } from '../../cluster/demo/options.js';
import { loadConfig } from '../../src/api/directory/cluster.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from './directory.js';
import { LiveCluster, runLong } from './live-cluster.js';
import { findProcesses } from './processes.js';

type Test = Parameters<Parameters<typeof t.test>[0]>[0];

export const demo = join(repositoryRoot, 'cluster/demo/run');

function named(directory: string, pattern: RegExp): string[] {
  return existsSync(directory) ? readdirSync(directory).filter((name) => pattern.test(name)) : [];
}

/** What demos have left on this machine: directories, shared memory, namespaces, processes. */
export function leftovers(): string[] {
  return [
    ...named(tmpdir(), /^falcon-demo-/),
    ...named('/dev/shm', /^falcon-demo-/),
    ...named('/run/netns', /^falcon-[0-9a-f]{8}-/),
    ...findProcesses('qemu', 'falcon-demo-').map((pid) => `qemu ${pid}`),
    ...findProcesses('node', 'falcon-demo-').map((pid) => `node ${pid}`),
  ];
}

/** Tracks the one demo that is started with `env`, so that other tests may run beside it. */
export function trackDemo(t: Test): { readonly env: NodeJS.ProcessEnv; leftovers(): string[] } {
  const directory = temporaryDirectory(t);
  let id: string | undefined;
  const clusters = (): string[] =>
    named(directory, /^falcon-demo-/)
      .map((name) => join(directory, name, 'c'))
      .filter(
        (cluster) => (statSync(join(cluster, 'falcon.json'), { throwIfNoEntry: false })?.size ?? 0) > 0,
      );
  // The demo removes its configuration when it exits.
  const timer = setInterval(() => {
    for (const cluster of clusters()) id ??= loadConfig(cluster).cluster.slice(-8);
  }, 100);
  t.teardown(() => {
    clearInterval(timer);
    // A test that times out ends before its demo has stopped the daemons.
    for (const cluster of clusters()) LiveCluster.at(cluster).clear();
  });
  return {
    env: { TMPDIR: directory },
    leftovers() {
      if (id === undefined) throw new Error('the demo created no cluster');
      return [
        ...named(directory, /^falcon-demo-/),
        ...named('/dev/shm', new RegExp(id)),
        ...named('/run/netns', new RegExp(id)),
        ...findProcesses('qemu', directory).map((pid) => `qemu ${pid}`),
        ...findProcesses('node', directory).map((pid) => `node ${pid}`),
      ];
    },
  };
}

/** Redis loses so many primaries. */
export async function expectDemo(
  t: Test,
  env: NodeJS.ProcessEnv,
  replicas: number,
  kills: number,
): Promise<void> {
  const tracked = trackDemo(t);
  const { status, out, err } = await runLong(demo, [], { ...env, ...tracked.env, JSON: '1' });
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
  t.ok((report['acked'] as number) > 0, `${report['acked'] as number} writes acknowledged`);
  t.not(report['old_primary'], report['new_primary']);
  t.equal((err.match(/^demo: killed h\d/gm) ?? []).length, kills);
  t.match(out, /connection survived +yes/, 'the report for people comes as well');
  t.same(tracked.leftovers(), []);
  t.comment(lines.slice(0, -1).join('\n'));
}

/** What the service says follows from random numbers, or from what others outside have answered. */
export async function expectService(t: Test, service: Service): Promise<void> {
  const env = { SERVICE: service, SEED: '7', KILLS: '2', JSON: '1' };
  const tracked = trackDemo(t);
  const { status, out, err } = await runLong(demo, [], { ...env, ...tracked.env });
  t.equal(status, 0, err.slice(-2000));
  const report = JSON.parse(out.trimEnd().split('\n').at(-1) ?? '') as Record<string, unknown>;
  t.match(report, { ok: true, wrong: 0, broken: 0 });
  t.same(report['trouble'], []);
  t.ok((report['replies'] as number) > 10, `${report['replies'] as number} replies`);
  t.ok((report['sessions'] as number) > 0, `${report['sessions'] as number} sessions`);
  t.equal((err.match(/^demo: killed h\d/gm) ?? []).length, 2);
  t.same(tracked.leftovers(), []);
}

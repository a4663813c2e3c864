/** A power cut on all hosts of a cluster on this machine. Each host has a file system of its own, and loses what it has not synced. */
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';

import type { Test } from 'tap';

import { cutVolumePower, mountVolume, unmountVolumes } from '../faults/volumes.js';
import { waitUntil } from '../../src/lib/time.js';
import { keepLogs } from './directory.js';
import type { LiveCluster } from './live-cluster.js';

/** Before the first start. Returns the image of each host's file system. */
export function mountVolumes(t: Test, cluster: LiveCluster, bytes?: number): Map<string, string> {
  const store = mkdtempSync(join(tmpdir(), 'falcon-volumes-'));
  t.teardown(() => {
    cluster.clear();
    keepLogs(dirname(cluster.directory));
    unmountVolumes(dirname(cluster.directory));
    rmSync(store, { recursive: true });
  });
  const { nodes } = cluster.place.config;
  return new Map(nodes.map(({ name }) => [name, mountVolume(join(cluster.directory, name), store, bytes)]));
}

/** Returns when the file systems are mounted again. No replica runs then. */
export async function cutPower(
  t: Test,
  cluster: LiveCluster,
  images: ReadonlyMap<string, string>,
): Promise<void> {
  const hosts = await cluster.replicas();
  for (const host of hosts) cluster.signalHost(host, 'SIGSTOP');
  const controls = [...images.keys()].map((node) => join(cluster.directory, node, 'unsynced'));
  for (const path of controls) writeFileSync(path, 'written');
  const repairs = [...images].map(([node, image]) => cutVolumePower(join(cluster.directory, node), image));
  for (const host of hosts) cluster.signalHost(host, 'SIGKILL');
  t.ok(await waitUntil(() => cluster.processes().length === 0, { timeoutMs: 40_000, everyMs: 50 }));
  for (const repair of repairs) repair();
  const kept = controls.filter((path) => existsSync(path) && readFileSync(path, 'utf8') !== '');
  t.same(kept, [], 'the power cut drops unsynced writes');
}

/**
 * restart-loop DIR NODE RUNS: runs a replica so many times in this process, as falcond does for changes of the
 * VM's shape. After each run it prints what the process holds, as a line of JSON.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { queryObjects } from 'node:v8';

import { pino } from 'pino';

import { callDaemon } from '../../src/api/admin/client.js';
import { loadCluster, nodeNamed, nodePaths } from '../../src/api/directory/cluster.js';
import { Beacon } from '../../src/daemon/beacon/beacon.js';
import { lockNode, startDaemon } from '../../src/daemon/daemon.js';
import { Parts } from '../../src/daemon/parts.js';
import { assert } from '../../src/lib/assert.js';
import { waitUntil } from '../../src/lib/time.js';

export interface Held {
  readonly descriptors: number;
  readonly sharedMappings: number;
  readonly threads: number;
  readonly listeners: number;
  /** Timers and other handles that keep the event loop alive. */
  readonly handles: number;
  /** The runs whose objects are still reachable, for example from a timer. */
  readonly runs: number;
}

const [directory, name, runs] = process.argv.slice(2) as [string, string, string];
const patience = { timeoutMs: 60_000, everyMs: 20 };
const cluster = loadCluster(directory);
const node = nodeNamed(cluster.config, name);
const paths = nodePaths(directory, name);
const beacon = new Beacon(paths.directory, console.error);

async function runOnce(): Promise<void> {
  const daemon = await startDaemon(cluster, node, pino({ level: 'warn' }, process.stderr), beacon);
  const serves = async (): Promise<boolean> =>
    (await callDaemon(paths.adminSocket, 'status', {}, patience)).gate === 'open';
  assert(await waitUntil(serves, patience), 'the replica serves');
  daemon.stop();
  assert((await daemon.ended) === null, 'the replica stops cleanly');
}

function held(): Held {
  return {
    runs: queryObjects(Parts, { format: 'count' }),
    descriptors: readdirSync('/proc/self/fd').length,
    sharedMappings: readFileSync('/proc/self/maps', 'utf8').match(/^\S+ ...s /gm)?.length ?? 0,
    threads: readdirSync('/proc/self/task').length,
    listeners: process.eventNames().reduce((sum, event) => sum + process.listenerCount(event), 0),
    handles: process.getActiveResourcesInfo().filter((kind) => kind !== 'PipeWrap').length,
  };
}

/** Some resources are released just after the run has ended, such as the thread of the metrics. */
async function settled(first: Held | null): Promise<Held> {
  let now = held();
  const isSettled = (): boolean => {
    now = held();
    const keys = Object.keys(now) as (keyof Held)[];
    return now.handles === 0 && keys.every((key) => now[key] <= (first ?? now)[key]);
  };
  await waitUntil(isSettled, { timeoutMs: 15_000, everyMs: 200 });
  return now;
}

lockNode(cluster, node);
let first: Held | null = null;
for (let run = 0; run < Number(runs); run++) {
  await runOnce();
  const now = await settled(first);
  first ??= now;
  console.log(JSON.stringify(now));
}

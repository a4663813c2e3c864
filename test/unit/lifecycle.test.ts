/** What is ended belongs to this very directory: not to one whose path ends alike, nor to the one that this is a copy of. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, existsSync, mkdirSync, openSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { randomBytes } from 'node:crypto';

import t from 'tap';

import { claimCluster, launchLock, refuseElsewhere } from '../../src/api/host/claim.js';
import { type ClusterPlace, nodePaths, shmDirectory } from '../../src/api/directory/cluster.js';
import { parseConfig } from '../../src/api/config/config.js';
import { stopCluster, stopDaemons, stopOrder } from '../../src/api/host/lifecycle.js';
import { commandLine } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOf } from '../support/error-code.js';

interface Teardown {
  teardown(handler: () => void): void;
}

/** A process that has the name and the arguments of another program. */
async function standIn(t: Teardown, name: string, args: readonly string[]): Promise<ChildProcess> {
  const wait = ['-e', 'setTimeout(() => undefined, 60_000)', '--', ...args];
  const child = spawn(process.execPath, wait, { argv0: name, stdio: 'ignore' });
  t.teardown(() => child.kill('SIGKILL'));
  await once(child, 'spawn');
  await waitUntil(() => commandLine(child.pid ?? 0)?.[0] === name, { timeoutMs: 60_000, everyMs: 10 });
  return child;
}

const lives = ({ pid = 0 }: ChildProcess): boolean => commandLine(pid) !== null;

function cluster(t: Teardown): ClusterPlace {
  const name = `test-${randomBytes(4).toString('hex')}`;
  const config = parseConfig({
    version: 1,
    cluster: name,
    nodes: [{ name: 'h1', address: '127.0.0.1' }],
  });
  t.teardown(() => rmSync(shmDirectory(name), { recursive: true, force: true }));
  return { directory: temporaryDirectory(t), config };
}

t.test('a QEMU of a directory whose path ends alike lives on', async (t) => {
  const place = cluster(t);
  const netdev = (directory: string): string[] => [
    '-netdev',
    `tap,id=net0,fd=3,falcon=${nodePaths(directory, 'h1').vmSocket}`,
  ];
  const own = await standIn(t, 'qemu-system-x86_64', netdev(place.directory));
  const other = await standIn(t, 'qemu-system-x86_64', netdev(join('/srv', place.directory)));
  const said: string[] = [];
  await stopDaemons(place, place.config.nodes, stopOrder, (line) => said.push(line));
  t.same(said, []);
  t.notOk(lives(own));
  t.ok(lives(other));
});

t.test('a copy of the directory touches nothing of the cluster that runs', async (t) => {
  const place = cluster(t);
  const copy = { ...place, directory: temporaryDirectory(t) };
  const shared = shmDirectory(place.config.cluster);
  claimCluster(place);
  const daemon = await standIn(t, 'node', ['--dir', place.directory, '--node', 'h1']);
  await t.rejects(
    stopCluster(repositoryRoot, copy, () => undefined),
    { code: 'CLUSTER_ELSEWHERE' },
  );
  t.equal(
    codeOf(() => claimCluster(copy)),
    'CLUSTER_ELSEWHERE',
  );
  t.ok(lives(daemon) && existsSync(join(shared, 'owner')));
  t.equal(
    codeOf(() => refuseElsewhere(place)),
    'OK',
    'its own commands go on',
  );

  daemon.kill('SIGKILL');
  await once(daemon, 'exit');
  t.equal(
    codeOf(() => claimCluster(copy)),
    'OK',
    'what nobody uses any more is no obstacle',
  );
  t.equal(
    codeOf(() => refuseElsewhere(place)),
    'OK',
  );
});

t.test('a cluster that is being started is claimed before its daemons run', (t) => {
  const place = cluster(t);
  const copy = { ...place, directory: `${place.directory}-copy` };
  claimCluster(place);
  const lock = openSync(launchLock(place.directory), 'w');
  t.throws(() => claimCluster(copy), { code: 'CLUSTER_ELSEWHERE' });
  closeSync(lock);
  t.doesNotThrow(() => claimCluster(copy));
  t.end();
});

t.test('a directory that was moved after a crash takes over what it left', async (t) => {
  const place = cluster(t);
  const before = join(place.directory, 'before');
  const after = join(place.directory, 'after');
  mkdirSync(before);
  claimCluster({ ...place, directory: before });
  renameSync(before, after);
  await stopCluster(repositoryRoot, { ...place, directory: after }, () => undefined);
  t.notOk(existsSync(shmDirectory(place.config.cluster)));
});

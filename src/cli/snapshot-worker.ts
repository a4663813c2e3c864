/** The child process of a daemon that exchanges snapshots with other members (src/daemon/archive/snapshot-exchange.ts). */
import { Socket } from 'node:net';
import { json } from 'node:stream/consumers';

import { acceptSnapshotLink, dialSnapshotLink } from '../adapters/control/snapshot-link.js';
import type { SnapshotTask } from '../api/archive/snapshot-task.js';
import { messageOf } from '../lib/errors.js';
import { peerStore, servePeer } from '../operations/archive/snapshot-peers.js';
import { readStores, storeAt, syncStores } from '../operations/archive/snapshot-sync.js';

const connectionFd = 3;
const say = (line: string): void => void process.stderr.write(`${line}\n`);

async function perform(task: SnapshotTask): Promise<void> {
  const { repository, cluster } = task;
  const keys = { cluster, secrets: task.secrets.map((secret) => Buffer.from(secret, 'base64')) };
  if ('head' in task) {
    const socket = new Socket({ fd: connectionFd });
    return servePeer(repository, await acceptSnapshotLink(socket, Buffer.from(task.head, 'base64'), keys));
  }
  const own = storeAt('this host', task.isServer ? 'server' : 'witness', repository, null);
  const peers = task.peers.map(({ name, paths }) =>
    peerStore(name, repository, () => dialSnapshotLink(paths, keys)),
  );
  const { failures } = await syncStores(await readStores([own, ...peers]), { out: say, say });
  if (failures.size > 0)
    throw new Error([...failures].map(([{ name }, { detail }]) => `${name}: ${detail}`).join('; '));
}

try {
  await perform((await json(process.stdin)) as SnapshotTask);
  process.exit(0);
} catch (error) {
  say(messageOf(error));
  process.exit(1);
}

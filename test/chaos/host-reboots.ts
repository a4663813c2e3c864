/** Hosts reboot in an orderly way, and daemons fail to start. The same boot of the guest must continue. */
import { stopKeepingGuests } from '../../src/api/host/lifecycle.js';
import { withHosts } from '../../src/hosts/open-cluster.js';
import { assert } from '../../src/lib/assert.js';
import { bounds } from '../../src/lib/bounds.js';
import { exitCodes } from '../../src/lib/errors.js';
import { limits } from './limits.js';
import { Session } from './programs.js';
import type { Action, Step, Testbed } from './step.js';

/** What the unit does when its host shuts down. Then the host's other processes end, and it is absent. */
export async function shutDownHost({ cluster, run }: Testbed, node: string): Promise<void> {
  const place = withHosts(cluster.place);
  const member = place.config.nodes.filter(({ name }) => name === node);
  let told = '';
  const isReady = async (): Promise<boolean> => {
    const { ready, text } = await place.host(node).ask('depart', { reason: 'shutdown' });
    if (text !== told) run.record(`  ${node}: ${text}`);
    told = text;
    return ready;
  };
  await run.until(`${node} to be ready to stop`, isReady, bounds.departurePollMs);
  await stopKeepingGuests(place, member, (line) => run.record(`  ${line}`));
  await cluster.killHost(node);
}

/** Another program has the port of the member, whose daemon does not run. */
export async function failStarts({ cluster, run }: Testbed, node: string, times: number): Promise<void> {
  if (times === 0) return;
  const member = cluster.place.config.nodes.find(({ name }) => name === node);
  assert(member !== undefined, `${node} is a member`);
  // A daemon that was just killed keeps the port until the kernel has freed its memory.
  const listen = `
    const server = net.createServer((one) => one.destroy());
    server.on('error', (error) => {
      if (error.code !== 'EADDRINUSE') throw error;
      setTimeout(() => server.listen(${member.port}), 20);
    });
    server.listen(${member.port}, () => console.log('bound'));`;
  const other = new Session(['ip', 'netns', 'exec', cluster.netnsOf(node), process.execPath, '-e', listen]);
  try {
    await other.inTime(other.response());
    for (let count = 0; count < times; count++) {
      await cluster.falcon('up --no-wait --node', [node], exitCodes.failure);
      run.checker.startFailed();
    }
  } finally {
    await other.close();
  }
}

/** It ends no protection, but an operator's transfer to these hosts is refused for a while. */
async function delayBackupFsyncs({ cluster, primary, run }: Step): Promise<void> {
  run.checker.faultBegan('backup-fsync-slow');
  const backups = cluster.guests.filter((node) => node !== primary.node);
  const repairs = backups.map((node) => cluster.slowFsync.delay(cluster.netnsOf(node), limits.slowFsyncMs));
  await run.interrupt.pause(2 * limits.slowFsyncMs).finally(() => repairs.forEach((repair) => repair()));
}

async function reportMended({ cluster }: Testbed): Promise<void> {
  for (const node of cluster.guests) await cluster.falcon('report', ['--node', node, '--severity', 'mended']);
}

export const backupFsyncAction: Action = {
  name: 'backup-fsync-slow',
  lowersTolerance: true,
  perform: delayBackupFsyncs,
  repair: reportMended,
};

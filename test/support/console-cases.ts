/**
 * Serial input and a failover, with the small guest. Its serial port has no shell, but the terminal driver echoes what is typed,
 * and repeats the unfinished line on Ctrl-R. So only a guest that has the input can repeat it.
 */
import type { Test } from 'tap';

import { waitUntil } from '../../src/lib/time.js';
import type { Program } from './consoles.js';
import type { LiveCluster } from './live-cluster.js';

const reprint = '\x12';

export async function untilProtected(cluster: LiveCluster): Promise<void> {
  const timeoutMs = 90_000;
  const isProtected = async (): Promise<boolean> => {
    // After a reboot, no primary serves until the guest has booted.
    const { protection, sync } = await cluster.primary(0, timeoutMs);
    return (
      protection?.members.every(({ standing }) => standing === 'in-sync') === true && sync.active === null
    );
  };
  if (!(await waitUntil(isProtected, { timeoutMs, everyMs: 100 }))) throw new Error('not protected');
}

/** Kills the primary the moment that it has echoed the input. */
export async function expectInputSurvives(t: Test, cluster: LiveCluster, serial: Program): Promise<void> {
  await untilProtected(cluster);
  const old = await cluster.primary();
  serial.input.write('typed-on-the-first-primary');
  await serial.out.expect(/typed-on-the-first-primary/);
  cluster.signalHost(old, 'SIGKILL');
  await serial.err.expect(new RegExp(`detached from ${old.node}`));
  const next = await cluster.primary(old.view);
  await serial.err.expect(new RegExp(`attached to ${next.node}`));
  serial.input.write(reprint);
  t.equal(await serial.out.expect(/\^R\r\n(.{26})/), 'typed-on-the-first-primary');
}

/** A chaos run as a test. */
import { join } from 'node:path';

import type { Test } from 'tap';

import type { Report } from '../chaos/report.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { runLong } from './live-cluster.js';
import { whyNoNamespaces } from './network.js';

export function testChaos(t: Test, name: string, variables: NodeJS.ProcessEnv, limitMs: number): void {
  // A run that is stopped at the limit needs time to clean up.
  const timeout = limitMs + 90_000;
  t.setTimeout(timeout);
  t.test(name, { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
    const env = { ...variables, JSON: '1' };
    const { status, out, err } = await runLong(join(repositoryRoot, 'test/chaos/run'), [], env, limitMs);
    t.comment(out);
    if (!t.equal(status, 0, 'the checker finds no violation', { stderr: err })) return;
    const report = JSON.parse(out.trimEnd().split('\n').at(-1) ?? '') as Report;
    t.match(report, { ok: true, lostWrites: 0, brokenConnections: 0 });
    for (const count of [
      'rows',
      'files',
      'primaryDeaths',
      'primaryReboots',
      'failedStarts',
      'reboots',
      'wakeUps',
    ] as const)
      t.ok(report[count] > 0, `the run had ${count}`);
    if (report.backups === 'active') t.equal(report.deathsWithPassive, 0, 'no backup was passive');
    if (report.backups === 'passive') t.ok(report.deathsWithPassive > 0, 'deaths met passive backups');
  });
}

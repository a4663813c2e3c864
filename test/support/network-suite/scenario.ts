/** A scenario must give the same results under plain QEMU and across failovers. */
import { join } from 'node:path';

import type { Test } from 'tap';

import type { Session } from '../../chaos/programs.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import type { Site } from './site.js';

export type Check = (t: Test) => Promise<void>;
/** Begins its traffic, and returns what checks it after the failover. */
export type Scenario = (t: Test, site: Site) => Promise<Check>;

export const here = 'test/support/network-suite';
export const program = (name: string): [string, string] => [
  process.execPath,
  join(repositoryRoot, 'dist', here, `${name}.js`),
];
export const soon = (holds: () => Promise<boolean>): Promise<boolean> =>
  waitUntil(holds, { timeoutMs: 60_000, everyMs: 200 });
/** As a shell line. */
export const inBackground = (line: string): string => `(${line}) </dev/null >/dev/null 2>&1 &`;

/** Whether so many more bytes move through a bulk.js. */
export async function moves(end: Session, bytes = 2 ** 20): Promise<boolean> {
  const before = Number(await end.request(''));
  return soon(async () => Number(await end.request('')) > before + bytes);
}

/** One connection of the client to an echo server, with traffic until it is checked. */
export async function keepEchoing(t: Test, site: Site, host: string, port = 7): Promise<Check> {
  const client = site.session('client', ...program('echo'), String(port), host);
  await t.resolves(client.request(''), `${host} echoes`);
  return async (t) => {
    await t.resolves(client.request(''), 'the connection goes on, and no echo was wrong');
    await client.close();
  };
}

/** All of them share one failover. */
export async function runScenarios(t: Test, site: Site, scenarios: Record<string, Scenario>): Promise<void> {
  const checks: [string, Check][] = [];
  for (const [name, begin] of Object.entries(scenarios))
    await t.test(
      `${name}: begins`,
      { timeout: 300_000 },
      async (t) => void checks.push([name, await begin(t, site)]),
    );
  await site.failOver();
  for (const [name, check] of checks.reverse())
    await t.test(`${name}: afterwards`, { timeout: 300_000 }, check);
}

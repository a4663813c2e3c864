/** The guest's last reply must arrive before the reset that follows it, while the client is still sending. */
import { join } from 'node:path';

import type { Test } from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { here, type Scenario } from './scenario.js';
import { clientAddress, guestAddress, type Site } from './site.js';

const connections = 12;
const client = ['python3', join(repositoryRoot, here, 'last-reply.py'), String(connections)] as const;

/** `lastLines` runs the client, before and after the failover. */
function endsWith(expected: RegExp, lastLines: (site: Site) => Promise<string>): Scenario {
  return async (t, site) => {
    const check = async (t: Test): Promise<void> => {
      const lines = JSON.parse(await lastLines(site)) as string[];
      t.equal(lines.filter((line) => expected.test(line)).length, connections, 'no last reply is lost');
    };
    await check(t);
    return check;
  };
}

/** Redis reports a malformed request, and closes the connection. */
const malformedAfter = (commands: string): Scenario =>
  endsWith(/Protocol error/, (site) =>
    site.run('client', ...client, '6379', guestAddress, `${commands}*x\r\n`),
  );

const openedByGuest = endsWith(/^[0-9a-f-]{36}$/, async (site) => {
  const server = site.session('client', ...client, '9004');
  await server.request('listening');
  await site.guest(
    `for n in $(seq ${connections}); do socat -u OPEN:/proc/sys/kernel/random/uuid TCP:${clientAddress}:9004; done`,
  );
  const lines = await server.inTime(server.response());
  await server.close();
  return lines;
});

export const resets: Record<string, Scenario> = {
  'a reply before a reset': malformedAfter(''),
  'a non-deterministic reply before a reset': malformedAfter('TIME\r\n'),
  'a reply before a reset, on a connection that the guest has opened': openedByGuest,
};

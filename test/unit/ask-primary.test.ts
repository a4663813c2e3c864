import t from 'tap';

import type { CallOptions } from '../../src/api/admin/client.js';
import { askPrimary, fetchAll, primaryOver } from '../../src/operations/replicas.js';
import type { OpenCluster } from '../../src/hosts/open-cluster.js';
import { asFalconError, FalconError } from '../../src/lib/errors.js';
import { formats } from '../../src/lib/formats.js';

/** Three hosts of which `leader()` leads, and what they answer when they are asked for a copy. */
function place(leader: () => string, copy: (host: string) => Promise<unknown>): OpenCluster {
  const host = (name: string): unknown => ({
    ask: (method: string) =>
      method === 'status'
        ? Promise.resolve({
            node: name,
            role: name === leader() ? 'primary' : 'backup',
            view: 1,
            peers: [],
            formats,
          })
        : copy(name),
  });
  return { config: { nodes: ['h1', 'h2', 'h3'].map((name) => ({ name })) }, host } as unknown as OpenCluster;
}

t.test('a primary that stops to lead is followed by the next one', async (t) => {
  let leader = 'h1';
  const said: string[] = [];
  const hosts = place(
    () => leader,
    (host) => {
      if (host === 'h2') return Promise.resolve('copied');
      leader = 'h2';
      return Promise.reject(new FalconError('LEADERSHIP_LOST', 'the request is forgotten'));
    },
  );
  const ask = (host: string): Promise<unknown> => hosts.host(host).ask('sync');
  t.same(await askPrimary(hosts, 'h3', 'SYNC_REFUSED', ask, (text) => void said.push(text)), {
    primary: 'h2',
    result: 'copied',
  });
  t.same(said, ['h1 is no longer primary; asking the next primary']);

  leader = 'h1';
  await t.rejects(
    askPrimary(hosts, 'h2', 'SYNC_REFUSED', ask, () => undefined),
    { code: 'SYNC_REFUSED' },
    'the host that was to be a copy leads itself',
  );
});

t.test('a command that arrives during an election waits for its winner', async (t) => {
  let asked = 0;
  const hosts = place(
    () => (++asked > 9 ? 'h1' : 'nobody'),
    () => Promise.resolve('copied'),
  );
  const ask = (host: string): Promise<unknown> => hosts.host(host).ask('sync');
  t.same(await askPrimary(hosts, 'h3', 'SYNC_REFUSED', ask, () => undefined), {
    primary: 'h1',
    result: 'copied',
  });
});

t.test('without a majority it is refused at once', async (t) => {
  let asked = 0;
  const status = (node: string): Promise<unknown> => {
    if (node !== 'h1') return Promise.reject(new FalconError('HOST_UNREACHABLE', node));
    asked++;
    return Promise.resolve({ node, role: 'candidate', view: 1, peers: [], formats });
  };
  const hosts = {
    config: { nodes: ['h1', 'h2', 'h3'].map((name) => ({ name })) },
    host: (name: string) => ({ ask: () => status(name) }),
  } as unknown as OpenCluster;
  await t.rejects(primaryOver(hosts, 'h3', 'SYNC_REFUSED'), { code: 'SYNC_REFUSED', message: /no primary/ });
  t.equal(asked, 1);
});

t.test('other errors are told at once', async (t) => {
  let asked = 0;
  const hosts = place(
    () => 'h1',
    () => {
      asked++;
      return Promise.reject(new FalconError('SYNC_ABANDONED', 'the target is unreachable'));
    },
  );
  const ask = (host: string): Promise<unknown> => hosts.host(host).ask('sync');
  await t.rejects(
    askPrimary(hosts, 'h3', 'SYNC_REFUSED', ask, () => undefined),
    { code: 'SYNC_ABANDONED' },
  );
  t.equal(asked, 1);
});

t.test('a machine that is gone is not waited for', async (t) => {
  const peers = ['h2', 'h3'].map((name) => ({ name, connected: name === 'h2', silentMs: 0 }));
  const hosts = {
    config: { nodes: ['h1', 'h2', 'h3'].map((name) => ({ name })) },
    host: (name: string) => ({
      ask: (_method: string, _params: unknown, { signal }: CallOptions) =>
        name !== 'h3'
          ? Promise.resolve({
              node: name,
              role: name === 'h1' ? 'primary' : 'backup',
              view: 1,
              gate: 'open',
              formats,
              peers,
            })
          : new Promise((_, reject) =>
              signal?.addEventListener('abort', () => reject(asFalconError(signal.reason)), { once: true }),
            ),
    }),
  } as unknown as OpenCluster;
  const rows = await fetchAll(hosts);
  t.match(rows, [
    { node: 'h1', role: 'primary' },
    { node: 'h2', role: 'backup' },
    {
      node: 'h3',
      error: { code: 'HOST_UNREACHABLE', message: /h3 does not answer, and is unreachable from h1/ },
    },
  ]);
  t.same(
    (await fetchAll(hosts, 'h3')).map(({ node }) => node),
    ['h1', 'h2'],
  );
});

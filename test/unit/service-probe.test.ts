/** Real services, well and not; a probe tells one that answers wrongly from one that does not answer. */
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import t, { type Test } from 'tap';

import { probe, type ServiceProbeOptions } from '../../src/adapters/host/service-probe.js';
import { testJob } from '../support/jobs.js';

async function serve(t: Test, reply: ((question: string) => string) | null): Promise<number> {
  const open = new Set<Socket>();
  const server: Server = createServer((socket) => {
    open.add(socket);
    socket.on('error', () => undefined);
    socket.on('data', (bytes) => {
      if (reply !== null) socket.write(reply(bytes.toString()));
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.teardown(() => {
    for (const socket of open) socket.destroy();
    server.close();
  });
  return (server.address() as AddressInfo).port;
}

const ask = (how: Partial<ServiceProbeOptions>): Promise<string | null> =>
  probe(testJob(t), {
    ...{ probe: 'tcp', address: '127.0.0.1', port: 1, path: '/well', command: null },
    ...{ intervalMs: 1000, timeoutMs: 60_000, migrationThreshold: 1 },
    ...{ serves: () => true, failed: () => undefined, recovered: () => undefined },
    ...how,
  });

void t.test('Redis', async (t) => {
  const well = await serve(t, (question) => (question === 'PING\r\n' ? '+PONG\r\n' : '-ERR\r\n'));
  t.equal(await ask({ probe: 'redis', port: well }), null);
  const locked = await serve(t, () => '-NOAUTH Authentication required.\r\n');
  t.equal(await ask({ probe: 'redis', port: locked }), null, 'who asks for a password is well');
  const loading = await serve(t, () => '-LOADING Redis is loading the dataset in memory\r\n');
  t.equal(await ask({ probe: 'redis', port: loading }), null, 'booting it anew would only take longer');
  const broken = await serve(t, () => '-MISCONF cannot write\r\n');
  t.equal(await ask({ probe: 'redis', port: broken }), 'it says "-MISCONF cannot write"');
});

void t.test('HTTP', async (t) => {
  const port = await serve(t, (question) =>
    question.startsWith('GET /well ') ? 'HTTP/1.1 302 Found\r\n\r\n' : 'HTTP/1.1 500 Oh\r\n\r\n',
  );
  t.equal(await ask({ probe: 'http', port }), null);
  t.equal(await ask({ probe: 'http', port, path: '/ill' }), 'it says "HTTP/1.1 500 Oh"');
});

void t.test('nobody answers', async (t) => {
  const silent = await serve(t, null);
  t.equal(await ask({ port: silent }), null, 'the connection is made');
  t.equal(await ask({ probe: 'redis', port: silent, timeoutMs: 300 }), 'no answer within 300 ms');
  t.match(await ask({}), /ECONNREFUSED/);
});

void t.test('a program', async (t) => {
  const run = (...command: string[]): Promise<string | null> => ask({ probe: 'command', command });
  t.equal(await run('/bin/true'), null);
  t.match(await run('/bin/false'), /^it says /);
  t.match(
    await ask({ probe: 'command', command: ['/bin/sleep', '600'], timeoutMs: 50 }),
    /^(?!it says)/,
    'it was ended before it had said anything',
  );
  t.match(await run('/nonexistent'), /ENOENT/);
});

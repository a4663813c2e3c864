/** Which ssh destinations are this machine, and need no key. */
import t from 'tap';

import { sourceAddressFor } from '../../src/adapters/host/route.js';
import { ownAddressOf, sshdPortsIn } from '../../src/hosts/this-machine.js';

const names: Record<string, string[]> = {
  h1: ['127.0.1.1'],
  'h1.example.org': ['10.88.0.1'],
  h2: ['10.88.0.2'],
  localhost: ['::1', '127.0.0.1'],
};
const system = {
  hostname: 'h1',
  addresses: ['127.0.0.1', '10.88.0.1'],
  resolve: (name: string) => names[name] ?? [],
  sshdPorts: () => [2222],
};
const at = (destination: string, configuration = '') => ownAddressOf(destination, configuration, system);

void t.test('a name or an address of this machine', (t) => {
  t.equal(at('root@h1'), '127.0.1.1');
  t.equal(at('admin@h1.example.org'), '10.88.0.1');
  t.equal(at('10.88.0.1:2222'), '10.88.0.1', "sshd's own port");
  t.equal(at('first', 'hostname h1.example.org\nport 22\n'), '10.88.0.1', "an alias of ssh's configuration");
  t.equal(ownAddressOf('h1', '', { ...system, resolve: () => [] }), '127.0.0.1', 'it need not resolve');
  t.end();
});

void t.test('what may lead elsewhere is left to ssh', (t) => {
  t.equal(at('root@h2'), null);
  t.equal(at('unknown'), null);
  t.equal(at('localhost:2201'), null, 'a forwarded port');
  t.equal(at('h1', 'hostname 10.88.0.2\n'), null, 'the configuration redirects the name');
  t.equal(at('h1', 'hostname h1\nproxyjump gateway\n'), null);
  t.end();
});

void t.test("sshd's ports are found in either spelling", (t) => {
  t.same(sshdPortsIn('port 22\nport 2222\ngatewayports no\n'), [22, 2222]);
  t.same(sshdPortsIn('Port 2222\nGatewayPorts no\n'), [2222]);
  t.end();
});

void t.test('the source address comes from the routing table', async (t) => {
  t.equal(await sourceAddressFor('127.0.0.9'), '127.0.0.1');
});

/** What the small guest of `make test` does on a network and on its disk. */
import { join } from 'node:path';

import { ssh } from '../../chaos/workloads.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { falcon } from '../live-cluster.js';
import { withProtection } from '../steps/bed.js';
import { here, inBackground, moves, program, type Scenario, soon } from './scenario.js';
import { clientAddress, connectionsMax, guestAddress, type Site } from './site.js';

const pings = (site: Site, address: string): Promise<boolean> =>
  site.run('client', 'busybox', 'ping', '-c', '1', '-W', '2', address).then(
    () => true,
    () => false,
  );

const download: Scenario = async (t, site) => {
  const server = site.session('client', ...program('bulk'), 'send', '8000');
  await server.request('');
  await site.guest(inBackground(`wget -q -O - http://${clientAddress}:8000/ | sha256sum >/tmp/sum`));
  t.ok(await moves(server));
  return async (t) => {
    t.ok(await moves(server), 'it goes on');
    const sum = await server.request('end');
    t.ok(await soon(async () => (await site.guest('cat /tmp/sum')) !== ''), 'it ends');
    t.equal(await site.guest('cat /tmp/sum'), `${sum}  -`);
  };
};

const sshSession: Scenario = async (t, site) => {
  const shell = site.session('client', ...ssh(guestAddress, 'sh'));
  const drawn = await shell.request('read drawn </proc/sys/kernel/random/uuid; echo $drawn');
  t.match(drawn, /^[0-9a-f-]{36}$/);
  return async (t) => void t.equal(await shell.request('echo $drawn'), drawn);
};

const tlsSession: Scenario = async (t, site) => {
  const request = 'req -x509 -newkey ed25519 -nodes -subj /CN=guest -keyout -';
  const pem = await site.run('client', 'openssl', ...request.split(' '));
  const server = `redis-server --port 0 --tls-port 6380 --tls-cert-file /tmp/pem --tls-key-file /tmp/pem \
    --tls-auth-clients no --protected-mode no --save '' --dir /tmp`;
  await site.guest(`echo '${pem}' >/tmp/pem; ${inBackground(server)}`);
  const cli = ['redis-cli', '--tls', '--insecure', '-h', guestAddress, '-p', '6380'] as const;
  t.ok(await soon(async () => (await site.run('client', ...cli, 'PING').catch(() => '')) === 'PONG'));
  // A client that had to reconnect would get another id.
  const client = site.session('client', ...cli);
  const id = await client.request('CLIENT ID');
  t.match(id, /^\d+$/);
  return async (t) => void t.equal(await client.request('CLIENT ID'), id);
};

const manyConnections: Scenario = async (t, site) => {
  const count = String(4 * connectionsMax);
  const clients = site.session('client', ...program('many-clients'), guestAddress, '6379', count);
  t.equal(await clients.request(''), count);
  return async (t) => void t.equal(await clients.request(''), count);
};

const signedDirectReturn: Scenario = async (t, site) => {
  const [real, virtual] = ['10.77.1.50', '10.99.0.2'];
  const echo = ['python3', join(repositoryRoot, here, 'signed-echo.py')] as const;
  await site.addNeighbour('server', real);
  await site.run('server', 'ip', 'addr', 'add', `${virtual}/32`, 'dev', 'lo');
  await site.run('client', 'ip', 'route', 'add', virtual, 'via', guestAddress);
  await site.guest(
    `cd /proc/sys/net/ipv4; echo 1 >ip_forward; for one in all eth0; do echo 0 >conf/$one/send_redirects; done
     ip route add ${virtual} via ${real}`,
  );
  await site.session('server', ...echo, 'server', virtual, clientAddress).request('listening');
  const client = site.session('client', ...echo, 'client', virtual);
  t.equal(await client.request('before'), 'before');
  return async (t) => void t.equal(await client.request('after'), 'after');
};

const secondMac: Scenario = async (t, site) => {
  const [mac, address] = ['00:00:5e:00:01:07', '10.77.2.20'];
  await site.guest(
    `echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore; echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6
     ip link add link eth0 name second type macvlan && ip link set second address ${mac} &&
     ip addr add ${address}/24 dev second && ip link set second up`,
  );
  await site.run('client', 'ip', 'addr', 'add', '10.77.2.100/24', 'dev', 'cl0');
  t.ok(await soon(() => pings(site, address)));
  // From here on no ARP request makes the guest speak from that address.
  await site.run(
    'client',
    'ip',
    'neigh',
    'replace',
    address,
    'lladdr',
    mac,
    'dev',
    'cl0',
    'nud',
    'permanent',
  );
  return async (t) => {
    t.ok(await site.isBehindGuestPort(mac));
    t.ok(await soon(() => pings(site, address)));
    await site.guest('ip link delete second');
  };
};

const vlan: Scenario = async (t, site) => {
  // By a raw socket, since the host's kernel may lack 802.1Q.
  const frame = 'ffffffffffff0200000000aa8100000a88b5'.padEnd(128, '0');
  const send = `from socket import *; socket(AF_PACKET, SOCK_RAW).sendto(bytes.fromhex('${frame}'), ('cl0', 0))`;
  const received = (): Promise<string> => site.guest('cat /sys/class/net/ten/statistics/rx_packets');
  const arrives = async (): Promise<boolean> => {
    const before = await received();
    await site.run('client', 'python3', '-c', send);
    return (await received()) !== before;
  };
  await site.guest('ip link add link eth0 name ten type vlan id 10 && ip link set ten up');
  t.ok(await soon(arrives));
  return async (t) => void t.ok(await soon(arrives));
};

const multicastGroup: Scenario = async (t, site) => {
  const isJoined = async (): Promise<boolean> =>
    (await site.run('lan', 'bridge', 'mdb', 'show')).includes(
      `port ${await site.port()} grp ff02::1:ff00:77 `,
    );
  // Joins the address's solicited-node group. The switch has no querier, so nobody else asks for it again.
  await site.guest('ip addr add fd00:77::77/64 dev eth0');
  t.ok(await soon(isJoined));
  return async (t) => void t.ok(await soon(isJoined));
};

const trim: Scenario = async (t, site) => {
  const file = '/var/lib/service/file';
  await site.guest(`dd if=/dev/urandom of=${file} bs=1M count=4 conv=fsync 2>&1; sync; rm ${file}; sync`);
  t.match(await site.guest('fstrim -v /var/lib/service'), / \d{11} bytes/);
  await site.guest(`seq 100000 >${file}; sync`);
  if (!site.isPlain) {
    await withProtection(site.cluster);
    const { status, out } = await falcon('verify', site.cluster.directory, '--disks');
    t.equal(status, 0);
    t.notMatch(out, /damaged|repaired/);
  }
  return async (t) => {
    t.equal(await site.guest(`echo 3 >/proc/sys/vm/drop_caches; seq 100000 | cmp - ${file}; echo $?`), '0');
  };
};

export const basics: Record<string, Scenario> = {
  'fstrim of a nearly empty disk': trim,
  'a second MAC address': secondMac,
  'tagged frames for a VLAN interface': vlan,
  'a multicast group behind a snooping switch': multicastGroup,
  'TCP-MD5 through the guest, with direct return': signedDirectReturn,
  'an SSH session': sshSession,
  'a TLS session': tlsSession,
  'more connections than the flow table holds': manyConnections,
  'a download that the guest has opened, and reads slowly': download,
};

/** Debian's network programs in the guest. Where the host's kernel may lack a feature, the other end is a plain QEMU guest. */
import { inBackground, keepEchoing, moves, program, type Scenario, soon } from './scenario.js';
import { clientAddress, guestAddress, peerAddress, type Site } from './site.js';

/** iproute2's. The shell would run its own. */
const ip = '/bin/ip';
const echoServer = inBackground('socat TCP6-LISTEN:7,fork,reuseaddr PIPE');

/** Once, before these scenarios. */
export async function prepare(site: Site): Promise<void> {
  await site.startPeer();
  await site.guest(`echo 1 >/proc/sys/net/ipv4/ip_forward; ${echoServer}`);
}

/** Runs a script in the guest and in the peer, with `$own` and `$other` as 1 or 2. */
async function onBoth(site: Site, script: string): Promise<void> {
  await site.guest(`set -e; own=1 other=2 remote=${peerAddress} local=${guestAddress}\n${script}`);
  await site.peer(`set -e; own=2 other=1 remote=${guestAddress} local=${peerAddress}\n${script}`);
}

/** The script gives the guest the address 10.`net`.0.1, and the peer relays the client's connection there. */
const throughPeer =
  (net: number, script: string): Scenario =>
  async (t, site) => {
    await onBoth(site, script);
    await site.peer(`${inBackground(`socat TCP-LISTEN:${7000 + net} TCP:10.${net}.0.1:7,nodelay`)}
      until netstat -ltn | grep -q :${7000 + net}; do usleep 50000; done`);
    return keepEchoing(t, site, peerAddress, 7000 + net);
  };

/** With a MAC address of its own, which no untagged frame moves. */
const vlan = (id: number): Scenario =>
  throughPeer(
    id,
    `${ip} link add link eth0 name vlan${id} address 02:00:00:00:${id}:0$own up type vlan id ${id}
     ${ip} addr add 10.${id}.0.$own/24 dev vlan${id}`,
  );

const wireGuard = throughPeer(
  20,
  `key() { printf %032d $1 | base64; }
   key $own >/tmp/key
   ${ip} link add wg0 type wireguard
   wg set wg0 listen-port 51820 private-key /tmp/key peer $(key $other | wg pubkey) allowed-ips 10.20.0.$other endpoint $remote:51820
   ${ip} addr add 10.20.0.$own/24 dev wg0; ${ip} link set wg0 up`,
);

/** ESP in tunnel mode with static keys. The replay window drops a sequence number that a successor would use again. */
const ipsec = throughPeer(
  30,
  `tunnel() {
     ${ip} xfrm state add src $1 dst $2 proto esp spi 0x10$3 mode tunnel replay-window 32 \
       aead 'rfc4106(gcm(aes))' 0x$(printf %040d $3) 128
     ${ip} xfrm policy add src 10.30.0.$3 dst 10.30.0.$4 dir $5 tmpl src $1 dst $2 proto esp mode tunnel
   }
   tunnel $local $remote $own $other out; tunnel $remote $local $other $own in
   ${ip} addr add 10.30.0.$own dev lo; ${ip} route add 10.30.0.$other via $remote src 10.30.0.$own`,
);

const signedBgp: Scenario = async (t, site) => {
  await onBoth(
    site,
    `mkdir -p /run/bird; cat >/tmp/bird.conf <<END
       router id $local;
       timeformat protocol "%F %T";
       protocol device {}
       protocol bgp {
         local as 6500$own; neighbor $remote as 6500$other; password "secret";
         passive $([ $own = 1 ] && echo on || echo off); connect delay time 1; keepalive time 1;
         ipv4 { import all; export all; };
       }
END
     bird -c /tmp/bird.conf`,
  );
  const sessionOf = (): Promise<string> => site.peer('birdc show protocols all bgp1');
  t.ok(await soon(async () => (await sessionOf()).includes('Established')));
  const [since] = /^bgp1 .*$/m.exec(await sessionOf())!;
  return async (t) => {
    await site.guest(
      `echo 'protocol static { ipv4; route 192.0.2.0/24 blackhole; }' >>/tmp/bird.conf; birdc configure`,
    );
    t.ok(await soon(async () => (await sessionOf()).includes(' 1 imported')), 'a new route arrives');
    t.match(await sessionOf(), since, 'in the same session');
    await onBoth(site, 'birdc down');
  };
};

const virtualMac: Scenario = async (t, site) => {
  const [mac, address] = ['00:00:5e:00:01:33', '10.77.1.20'];
  await site.guest(`cat >/tmp/keepalived.conf <<END
      vrrp_instance one {
        interface eth0
        virtual_router_id 51
        use_vmac
        virtual_ipaddress {
          ${address}/24 noprefixroute
        }
      }
END
    keepalived --vrrp -f /tmp/keepalived.conf`);
  t.ok(await soon(async () => (await site.guest('ip addr')).includes(address)), 'the guest is the master');
  const echoes = await keepEchoing(t, site, address);
  return async (t) => {
    await echoes(t);
    t.match(await site.run('client', 'ip', 'neigh', 'show', address), mac);
    t.ok(await site.isBehindGuestPort(mac));
    await site.guest('kill $(cat /run/keepalived.pid); while pidof keepalived; do usleep 100000; done');
  };
};

/** An echo server on the LAN, which the client reaches at `virtual` through the guest. */
async function behindGuest(site: Site, name: string, real: string, virtual: string): Promise<void> {
  await site.addNeighbour(name, real);
  await site.session(name, ...program('echo'), '7').request('');
  await site.run('client', 'ip', 'route', 'add', virtual, 'via', guestAddress);
}

const ipvs: Scenario = async (t, site) => {
  const [real, virtual] = ['10.77.1.51', '10.99.0.3'];
  await behindGuest(site, 'real', real, virtual);
  await site.run('real', 'ip', 'addr', 'add', `${virtual}/32`, 'dev', 'lo');
  await site.guest(`set -e; ip addr add ${virtual}/32 dev lo
    ipvsadm -A -t ${virtual}:7 -s rr; ipvsadm -a -t ${virtual}:7 -r ${real} --gatewaying`);
  const echoes = await keepEchoing(t, site, virtual);
  return async (t) => {
    t.match(
      await site.guest('ipvsadm -L -c -n'),
      new RegExp(`ESTABLISHED +${clientAddress}:\\d+ +${virtual}:7`),
    );
    await echoes(t);
  };
};

/** The port is random, so a mapping that is lost cannot be made again. */
const nat: Scenario = async (t, site) => {
  const [real, virtual] = ['10.77.1.52', '10.99.0.4'];
  await behindGuest(site, 'private', real, virtual);
  await site.guest(`nft 'table ip nat {
    chain in { type nat hook prerouting priority dstnat; ip daddr ${virtual} dnat to ${real}; }
    chain out { type nat hook postrouting priority srcnat; ip daddr ${real} masquerade fully-random; }
  }'`);
  return keepEchoing(t, site, virtual);
};

/** The switch forwards a group only to the ports that have reported it, and asks for reports once an hour. */
const snooping: Scenario = async (t, site) => {
  const [group, address, hour] = ['239.1.1.1', 'fd00:77::10', '360000'];
  const querier = `mcast_query_interval ${hour} mcast_startup_query_interval ${hour} mcast_membership_interval ${hour} mcast_query_response_interval 100`;
  await site.run(
    'lan',
    'sh',
    '-c',
    `echo 0 >/proc/sys/net/ipv6/conf/lan0/disable_ipv6
    ip addr add fe80::1/64 dev lan0 nodad; ip link set lan0 type bridge ${querier} mcast_querier 1`,
  );
  await site.run(
    'client',
    'sh',
    '-c',
    `echo 0 >/proc/sys/net/ipv6/conf/cl0/disable_ipv6
    ip addr add fd00:77::100/64 dev cl0 nodad; ip route add ${group} dev cl0`,
  );
  await site.guest(inBackground(`socat -u UDP4-RECV:5000,ip-add-membership=${group}:eth0 CREATE:/tmp/group`));
  const arrives = async (word: string): Promise<boolean> => {
    const send = `from socket import *; socket(AF_INET, SOCK_DGRAM).sendto(b'${word}', ('${group}', 5000))`;
    await site.run('client', 'python3', '-c', send);
    return (await site.guest('cat /tmp/group')).includes(word);
  };
  t.ok(await soon(() => arrives('before')));
  const echoes = await keepEchoing(t, site, address);
  return async (t) => {
    await echoes(t);
    t.ok(await soon(() => arrives('after')), 'the group has moved');
    t.match(await site.run('lan', 'bridge', 'mdb', 'show'), `port ${await site.port()} grp ${group} `);
    await site.run('client', 'ip', '-6', 'neigh', 'flush', 'all');
    await (
      await keepEchoing(t, site, address)
    )(t);
  };
};

export const programs: Record<string, Scenario> = {
  'keepalived with a virtual MAC address': virtualMac,
  'a trunk: VLAN 11': vlan(11),
  'a trunk: VLAN 12': vlan(12),
  'IPVS with direct return': ipvs,
  NAT: nat,
  'BGP with TCP-MD5': signedBgp,
  WireGuard: wireGuard,
  IPsec: ipsec,
  'IPv6 and multicast behind a snooping switch': snooping,
};

const listening = (port: number): string => `\nuntil netstat -ltn | grep -q :${port}; do usleep 50000; done`;

const upload: Scenario = async (t, site) => {
  await site.guest(inBackground('socat -u TCP-LISTEN:9001 - | sha256sum >/tmp/upload') + listening(9001));
  const client = site.session('client', ...program('bulk'), 'send', '9001', guestAddress);
  t.ok(await moves(client));
  return async (t) => {
    t.ok(await moves(client), 'it goes on');
    const sum = await client.request('end');
    t.ok(await soon(async () => (await site.guest('cat /tmp/upload')) !== ''), 'it ends');
    t.equal(await site.guest('cat /tmp/upload'), `${sum}  -`);
  };
};

const fromGuest =
  (opener: 'guest' | 'client'): Scenario =>
  async (t, site) => {
    const send = (to: string): string =>
      inBackground(`sh -c 'echo $$ >/tmp/${opener}; exec seq 1000000000' | socat -u - ${to}`);
    if (opener === 'client') await site.guest(send('TCP-LISTEN:9002') + listening(9002));
    const place = opener === 'client' ? ['9002', guestAddress] : ['9003'];
    const reader = site.session('client', ...program('bulk'), 'receive', ...place);
    await reader.request('');
    if (opener === 'guest') await site.guest(send(`TCP:${clientAddress}:9003`));
    t.ok(await moves(reader, 200_000));
    return async (t) => {
      await site.guest(`kill $(cat /tmp/${opener})`);
      t.equal(await reader.request('end'), 'intact');
    };
  };

/** The fourth kind is the download of scenarios.ts. */
export const transfers: Record<string, Scenario> = {
  'bulk data to a slow guest, opened by the client': upload,
  'bulk data to a slow client, opened by the client': fromGuest('client'),
  'bulk data to a slow client, opened by the guest': fromGuest('guest'),
};

/** It moves the guest's address to a bridge, so it comes last. */
export const containers: Scenario = async (t, site) => {
  const numbers = [1, 2];
  await site.guest(`set -e
    ${ip} link add br0 address $(cat /sys/class/net/eth0/address) up type bridge
    ${ip} link set eth0 master br0; ${ip} addr flush dev eth0; ${ip} addr add ${guestAddress}/24 dev br0
    mkdir -p /var/run
    for n in ${numbers.join(' ')}; do
      ${ip} netns add c$n
      ${ip} link add veth$n master br0 up type veth peer name eth0 address 02:42:00:00:00:0$n netns c$n
      ${ip} -n c$n addr add 10.77.1.3$n/24 dev eth0; ${ip} -n c$n link set eth0 up
      ${inBackground(`${ip} netns exec c$n socat TCP-LISTEN:7 PIPE`)}
      until ${ip} netns exec c$n /bin/busybox netstat -ltn | grep -q :7; do usleep 50000; done
    done`);
  const echoes = await Promise.all(numbers.map((n) => keepEchoing(t, site, `10.77.1.3${n}`)));
  return async (t) => {
    for (const n of numbers) t.ok(await site.isBehindGuestPort(`02:42:00:00:00:0${n}`));
    for (const check of echoes) await check(t);
  };
};

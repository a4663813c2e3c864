/**
 * Runs in a network namespace of its own, whose firewall drops invalid packets. Connections advance while they are
 * not tracked, as while the VM serves on another host. This prints what clearing does to them.
 */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';

import { loadNative } from '../../src/adapters/addon/native.js';
import { Conntrack } from '../../src/adapters/host/conntrack.js';
import { clearConntrack } from '../../src/hosts/conntrack-watch.js';
import { bounds } from '../../src/lib/bounds.js';
import { waitUntil } from '../../src/lib/time.js';

const sh = (line: string): string => execFileSync('sh', ['-ec', line], { encoding: 'utf8' });
const [vm4, vm6] = ['127.0.0.10', 'fd00:0000:0000:0000:0000:0000:0000:0010'];
const [client4, client6, neighbour] = ['127.0.0.20', 'fd00::20', '127.0.0.30'];

sh(`ip link set lo up; for a in ${vm6} ${client6}; do ip address add $a dev lo nodad; done
  nft 'add table inet t
    add chain inet t raw { type filter hook output priority raw; }
    add chain inet t in { type filter hook input priority 0; }
    add rule inet t in ct state invalid counter drop
    add rule inet t in tcp dport 9 drop'`);
const server = createServer((socket) => socket.pipe(socket)).listen(0, '::');
await once(server, 'listening');
const { port } = server.address() as AddressInfo;
const open = (localAddress: string, host: string): Socket => connect({ localAddress, host, port });
const ofVm = [open(client4, vm4), open(vm4, client4), open(client6, vm6), open(vm6, client6)];
const other = open(client4, neighbour);
const opening = connect({ localAddress: client4, host: vm4, port: 9 });

function echo(socket: Socket): Promise<unknown> {
  socket.write('x');
  return once(socket, 'data');
}

const echoAll = (): Promise<unknown> => Promise.all(ofVm.map(echo));
await Promise.all([echoAll(), echo(other)]);
sh('nft add rule inet t raw notrack');
await echoAll();
sh('nft flush chain inet t raw');

const answered = echoAll();
const isDropping = (): boolean => !sh('nft list chain inet t in').includes('packets 0 ');
const stalled = await waitUntil(isDropping, { timeoutMs: 10_000, everyMs: 20 });
// A retransmission would renew the entries before they are read.
sh('nft add rule inet t raw drop');
const cleared = clearConntrack({ addresses: [vm4, vm6], isPrimary: false });
opening.destroy();
const socket = loadNative().netfilterSocket();
const entriesOf = (...addresses: string[]): object[] =>
  new Conntrack(socket).connectionsOf(new Set(addresses)).map(({ checksWindow, timeoutSeconds }) => ({
    checksWindow,
    expires: timeoutSeconds <= bounds.staleConnectionSeconds,
  }));
const found = { stalled, cleared, ofVm: entriesOf(vm4, vm6), others: entriesOf(neighbour) };
closeSync(socket);
sh('nft flush chain inet t raw');
await answered;
process.stdout.write(JSON.stringify(found), () => process.exit(0));

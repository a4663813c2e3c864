/**
 * Runs in a network namespace of its own, on a bridge br0 of the kind in its argument. A NIC joins VLAN 20, and this prints what
 * becomes of it. The NIC's guest is a QEMU that answers ARP for 10.0.2.2 by its user network.
 */
import { execFileSync, spawn } from 'node:child_process';

import { holderOf } from '../../src/adapters/host/address-probe.js';
import {
  bridgesHere,
  joinBridges,
  leaveBridges,
  onNetwork,
  restoreTap,
  vlansOf,
} from '../../src/adapters/host/bridge.js';
import type { JoinedTap } from '../../src/lib/bridge-port.js';
import { waitUntil } from '../../src/lib/time.js';

const [kind, qemu] = process.argv.slice(2);
const sh = (line: string): string => execFileSync('sh', ['-ec', line], { encoding: 'utf8' }).trim();
const isOvs = kind === 'openvswitch';
const answers = async (port: string): Promise<boolean> =>
  (await onNetwork(port, (device) => holderOf(device, '10.0.2.2'))) !== null;
const tapOn = (bridge: string): JoinedTap => ({ tap: 'vm0', bridge, mtu: 1500, learning: true });
const join = (bridge: string): void => joinBridges([tapOn(bridge)]);

function vlansOfTrunk(): number[] {
  join('br0:20:trunk=10+30-31');
  const found = isOvs ? sh('ovs-vsctl get port vm0 tag trunks').match(/\d+/g)!.map(Number) : vlansOf('vm0');
  return found.sort((a, b) => a - b);
}

// br1 stands for another host, behind a trunk.
for (const name of ['br0', 'br1'])
  sh(
    isOvs
      ? `ovs-vsctl add-br ${name} -- set bridge ${name} datapath_type=netdev`
      : `ip link add ${name} up type bridge vlan_filtering ${kind === 'plain' ? 0 : 1}`,
  );
join('br0:30');
join('br0:20');
const [isolated] = bridgesHere();
sh('ip link add up0 up type veth peer name up1; ip link set up1 up');
for (const n of [0, 1])
  sh(
    isOvs
      ? `ovs-vsctl add-port br${n} up${n}`
      : `ip link set up${n} master br${n}; bridge vlan add dev up${n} vid 20-30`,
  );
// The VLAN's own bridge gets the new uplink.
if (kind === 'plain') restoreTap(tapOn('br0:20'));
const guest = spawn(
  qemu!,
  '-M none -nodefaults -display none -net user -net tap,ifname=vm0,script=no,downscript=no'.split(' '),
  { stdio: 'ignore' },
);
const reached = [
  await waitUntil(() => answers('br1:20'), { timeoutMs: 60_000, everyMs: 100 }),
  await answers('br1:30'),
  await answers('br1'),
];
guest.kill();
const trunk = kind === 'plain' ? null : vlansOfTrunk();
leaveBridges(['vm0']);
const ports = sh(
  isOvs
    ? 'ovs-vsctl list-ports br0; ovs-vsctl list-ports br1'
    : 'bridge link | grep -oE "^[0-9]+: [a-z0-9.]+" | cut -d" " -f2 | sort',
);
process.stdout.write(JSON.stringify({ isolated, joined: bridgesHere()[0], reached, trunk, ports }));

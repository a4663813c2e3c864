/** A new disk or NIC comes behind the others of its kind, and moves nothing. The order is read from QEMU's command line. */
import t from 'tap';

import { driveArguments, nicArguments } from '../../src/adapters/qemu/qemu-devices.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { newHardware, pinnedHardware } from '../../src/api/config/hardware-config.js';
import { cardsOf } from '../../src/api/config/vm-config.js';
import { whyNotHotPluggable } from '../../src/api/directory/hot-plug.js';
import { qemuVmOf } from '../../src/api/directory/vm-shape.js';
import { q35Board } from '../../src/import/proxmox-devices.js';
import { bounds } from '../../src/lib/bounds.js';
import { devicesOf, type Settings } from '../../src/lib/domain.js';
import { type Chipset, slotsOf, withSparePorts } from '../../src/lib/hardware.js';
import { removeDisk } from '../../src/operations/hardware/remove-disk.js';
import {
  addDisk,
  addNic,
  type Operator,
  removeNic,
  type ShapeEdit,
} from '../../src/operations/hardware/shape-edits.js';
import { withDiskSlotsOf } from '../../src/operations/hardware/slot-choice.js';

const macOf = (number: number): string => `52:54:00:00:00:${number.toString(16).padStart(2, '0')}`;

function configOf(vm: object): ClusterConfig {
  return parseConfig({
    ...{ version: 1, cluster: 'shop-0a1b2c3d', fabric: 'tcp' },
    nodes: [{ name: 'h1', address: '127.0.0.1' }],
    vm: {
      kind: 'qemu',
      firmware: 'bios',
      mac: macOf(0),
      disks: [{ name: 'disk0', sizeMiB: 8 }],
      moreAddresses: null,
      ...vm,
    },
  });
}

function own(machine: Chipset, slots: Record<string, number> = {}, vm: object = {}): ClusterConfig {
  return configOf({
    hardware: withSparePorts(newHardware('bios', { machine, slots }), { nic: 1, disk: 1 }),
    ...vm,
  });
}

function domain(chipset: Chipset, board: Settings[], nicAt: Settings, diskAt: Settings): ClusterConfig {
  const devices = [
    ...board,
    { driver: 'virtio-net-pci', mac: macOf(0), ...nicAt },
    { driver: 'virtio-blk-pci', drive: 'disk0', ...diskAt },
  ];
  const sections = { machine: {}, cpu: {}, topology: {}, rtc: {}, globals: {} };
  return configOf({
    hardware: { machine: chipset },
    domain: { name: 'shop', machineType: `pc-${chipset}-7.2`, ...sections, devices },
  });
}

const at = (bus: string, addr: string): Settings => ({ bus, addr });
const port = (n: number, addr: string): Settings => ({
  driver: 'pcie-root-port',
  id: `pci.${n}`,
  chassis: n,
  ...at('pcie.0', addr),
});
const bridge = (n: number, place: Settings): Settings => ({
  driver: 'pci-bridge',
  id: `pci.${n}`,
  chassis_nr: n,
  ...place,
});

const nic = (number: number, operator?: Operator, model: string | null = null): ShapeEdit =>
  addNic({ mac: macOf(number), model, bridge: null, tap: null, address: null }, operator);
const disk = (name: string, bus: string | null = null, operator?: Operator): ShapeEdit =>
  addDisk({ sizeMiB: 4, name, bus, paths: new Map() }, operator);
const after = (config: ClusterConfig, ...edits: ShapeEdit[]): ClusterConfig =>
  edits.reduce((before, edit) => edit({ directory: '/c', config: before }), config);

function pciDevices(config: ClusterConfig): Settings[] {
  const vm = qemuVmOf(config);
  const macs = cardsOf(vm).map(({ mac }) => mac);
  if (vm.domain !== undefined) return devicesOf(vm.domain, macs);
  const disks = vm.disks.map((one) => ({ ...one, path: '/dev/null', beside: '', bytes: 0 }));
  const layout = { hardware: pinnedHardware(vm), disks, macs, mtu: 1500, netdevs: [] };
  const words = [...driveArguments(layout), ...nicArguments(layout)];
  return words
    .filter((_, index) => words[index - 1] === '-device')
    .map((text) =>
      Object.fromEntries(`driver=${text}`.split(',').map((pair) => pair.split('=') as [string, string])),
    );
}

/** As Linux scans: the devices of a bus, then the bus behind each of them. Each NIC and disk comes with its PCI address. */
function scan(config: ClusterConfig, key: 'mac' | 'drive'): string[] {
  const devices = pciDevices(config).filter((device) => 'addr' in device);
  const sortable = ({ addr }: Settings): string =>
    String(addr).replaceAll(/(0x)?([\da-f]+)/g, (_all, _prefix, digits: string) => digits.padStart(2, '0'));
  const found: string[] = [];
  let buses = 0;
  const visit = (here: Settings[]): void => {
    const bus = buses++;
    const sorted = here.toSorted((one, other) => (sortable(one) < sortable(other) ? -1 : 1));
    for (const device of sorted)
      if (key in device) found.push(`${device[key]} at ${bus}:${sortable(device)}`);
    for (const { driver, id } of sorted)
      if (/bridge|root-port/.test(String(driver))) visit(devices.filter((device) => device['bus'] === id));
  };
  visit(devices.filter((device) => !devices.some(({ id }) => id === device['bus'])));
  return found;
}

const layouts = {
  'without vm.hardware': configOf({}),
  i440fx: own('i440fx'),
  'i440fx, imported with its NIC in slot 10': own('i440fx', { nic0: 10 }),
  q35: own('q35'),
  'q35 without spare ports': configOf({ hardware: { machine: 'q35' } }),
  'q35, imported with its NIC on bus 4': own('q35', { nic0: 4 }),
  'a domain on i440fx': domain('i440fx', [], at('pci.0', '0xa'), at('pci.0', '0x4')),
  'a domain whose bridges are not listed by address': domain(
    'i440fx',
    [bridge(1, at('pci.0', '0x1e')), bridge(2, at('pci.0', '0x5'))],
    at('pci.1', '0x2'),
    at('pci.2', '0x1'),
  ),
  'a domain on q35': domain(
    'q35',
    [1, 2, 3, 4].map((n) => port(n, `0x2.0x${n - 1}`)),
    at('pci.3', '0x0'),
    at('pci.1', '0x0'),
  ),
  'a domain with a bridge before its root ports': domain(
    'q35',
    [bridge(1, at('pcie.0', '0x2')), port(2, '0x4'), port(3, '0x3')],
    at('pci.2', '0x0'),
    at('pci.3', '0x0'),
  ),
  "Proxmox VE's q35": domain('q35', q35Board(), at('pci.0', '0x12'), at('pci.0', '0xa')),
};

/** `+` adds one, and a digit removes the one with that index. */
const histories = [
  'n+ n+ n1 n+ d+ d+ d+ d1 d+ n2 n+ d3 d+ d1 n1 n+ d+',
  'd+ d+ d+ n+ n+ n+ d+ n+ d2 n1 d+ n+',
];

for (const [name, start] of Object.entries(layouts))
  void t.test(name, async (t) => {
    for (const history of histories) {
      let config = start;
      for (const [count, [kind, what]] of history.split(' ').entries()) {
        const vm = qemuVmOf(config);
        const [key, other] = kind === 'n' ? (['mac', 'drive'] as const) : (['drive', 'mac'] as const);
        const add = kind === 'n' ? nic(count + 1) : disk(`d${count}`);
        const remove = (): ShapeEdit =>
          kind === 'n' ? removeNic(cardsOf(vm)[Number(what)]!.mac) : removeDisk(vm.disks[Number(what)]!.name);
        const next = after(config, what === '+' ? add : remove());
        const [before, now] = [scan(config, key), scan(next, key)];
        const kept = what === '+' ? [now.slice(0, -1), before] : [now, before.toSpliced(Number(what), 1)];
        t.same([kept[0], scan(next, other)], [kept[1], scan(config, other)], `step ${count} of ${history}`);
        config = next;
      }
    }
  });

void t.test('a new VM can get all of its NICs and disks', async (t) => {
  for (const start of [layouts.i440fx, layouts.q35]) {
    let config = start;
    for (let n = 1; n < Math.min(bounds.guestCardsMax, bounds.guestDisksMax); n++)
      config = after(config, nic(n), disk(`disk${n}`));
    for (const key of ['mac', 'drive'] as const) t.same(scan(config, key), scan(config, key).toSorted());
  }
});

void t.test('--now needs a root port that the running machine has', async (t) => {
  const why = (config: ClusterConfig, edit: ShapeEdit): string | null =>
    whyNotHotPluggable(qemuVmOf(config), qemuVmOf(after(config, edit)));
  t.equal(why(after(layouts.q35, nic(1), nic(2), removeNic(macOf(1))), nic(3)), null);
  t.match(why(after(layouts.q35, disk('a'), disk('b')), disk('c')), 'no free slot');
});

function listening(): Operator & { readonly heard: string[] } {
  const heard: string[] = [];
  return {
    heard,
    say: (line) => void heard.push(line),
    confirm: ({ lines }) => void heard.push(`asks: ${lines.join()}`),
  };
}

void t.test('without a slot behind the others, the operator is asked first', async (t) => {
  const sata = ['disk0', 'b', 'c', 'd'].map((name) => ({ name, sizeMiB: 1, bus: 'sata' }));
  const full: [ClusterConfig, (operator?: Operator) => ShapeEdit, string][] = [
    [own('i440fx', { nic0: 31 }), (operator) => nic(1, operator), `NIC ${macOf(0)}`],
    [own('i440fx', { disk0: 31 }), (operator) => disk('e', null, operator), 'disk disk0'],
    [
      own('q35', {}, { disks: sata }),
      (operator) => disk('e', null, operator),
      'disk disk0, disk b, disk c and disk d',
    ],
    [
      domain('i440fx', [], at('pci.0', '0x1f'), at('pci.0', '0x4')),
      (operator) => nic(1, operator),
      `NIC ${macOf(0)}`,
    ],
  ];
  for (const [config, edit, renamed] of full) {
    t.throws(() => after(config, edit()), { code: 'CHANGE_REFUSED', message: /no slot behind the others/ });
    const operator = listening();
    after(config, edit(operator));
    t.match(operator.heard, { length: 1, 0: new RegExp(`^asks: .* may rename ${renamed} at`) });
  }
});

void t.test('a new NIC has the driver of the last, and another driver gets a warning', async (t) => {
  const [config, operator] = [configOf({ hardware: { nicModels: ['e1000e'] } }), listening()];
  t.same(qemuVmOf(after(config, nic(1, operator))).hardware?.nicModels, ['e1000e', 'e1000e']);
  after(config, disk('b', 'sata', operator));
  t.same(operator.heard, []);
  after(config, nic(1, operator, 'virtio-net'), disk('b', 'sata'), disk('c', 'virtio-scsi', operator));
  t.match(operator.heard, [/^warning: the new NIC has another driver/, /^warning: .* rename disk b at/]);
});

void t.test("a domain's SATA and SCSI disks come behind those on any controller or target", async (t) => {
  const board = [
    { driver: 'ahci', id: 'sata1', ...at('pcie.0', '0x5') },
    { driver: 'virtio-scsi-pci', id: 'scsi0', ...at('pcie.0', '0x6') },
  ];
  const added = (device: Settings, bus: string): Settings | undefined => {
    const config = domain('q35', board, at('pcie.0', '0x3'), device);
    return qemuVmOf(after(config, disk('b', bus))).domain!.added![0];
  };
  t.match(added({ driver: 'ide-hd', bus: 'sata1.5' }, 'sata'), { bus: 'ide.0' });
  t.match(added({ driver: 'ide-hd', bus: 'ide.2' }, 'sata'), { bus: 'ide.3' });
  t.match(added({ driver: 'scsi-hd', bus: 'scsi0.0', 'scsi-id': 2, lun: 0 }, 'virtio-scsi'), {
    'scsi-id': 2,
    lun: 1,
  });
});

void t.test('a revert gives disks their slots back, or their order if a NIC has taken one', async (t) => {
  const point = after(own('i440fx', { nic0: 10 }), disk('a'), disk('b'));
  const slotsAfter = (now: ClusterConfig): number[] => {
    const [vm, saved] = [qemuVmOf(now), qemuVmOf(point)];
    const slots = slotsOf(withDiskSlotsOf(vm.hardware!, saved.hardware!, saved.disks, cardsOf(vm).length));
    return ['disk0', 'disk1', 'disk2', 'nic0', 'nic1']
      .slice(0, 3 + cardsOf(vm).length)
      .map((name) => slots.get(name)!);
  };
  t.same(
    slotsAfter(after(point, removeDisk('a'), disk('c'), disk('d'), disk('e'), removeDisk('b'))),
    [11, 12, 13, 10],
  );
  t.same(slotsAfter(after(point, removeDisk('a'), nic(1))), [11, 13, 14, 10, 12]);
});

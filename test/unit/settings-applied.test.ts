/** Every setting of the schema is changed, on Falcon's own machine and on a domain's. Each change has an effect, or is refused. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import t from 'tap';
import { z } from 'zod';

import type { NativeReplica } from '../../src/adapters/addon/native.js';
import { commandOf, type QemuOptions } from '../../src/adapters/qemu/qemu-process.js';
import { type ClusterConfig, configSchema, parseConfig } from '../../src/api/config/config.js';
import { describeIgnored, refuseIgnored, valueAt } from '../../src/api/config/ignored-settings.js';
import { membershipOf } from '../../src/api/config/membership.js';
import { metricsEndpoint } from '../../src/api/config/metrics-config.js';
import { placementOf } from '../../src/api/config/placement-config.js';
import { boundsOf } from '../../src/api/config/timeouts.js';
import { cardsOf } from '../../src/api/config/vm-config.js';
import { diskPlaces, disksFolder, nodePaths, writeConfig } from '../../src/api/directory/cluster.js';
import { configWarnings } from '../../src/api/directory/config-warnings.js';
import { safetyOf } from '../../src/consensus/safety.js';
import { engineSettings } from '../../src/daemon/setup/engine-settings.js';
import { makeGuest } from '../../src/daemon/setup/guest.js';
import { nativeOptions } from '../../src/daemon/setup/native-options.js';
import { openCluster, openDespiteTypo } from '../../src/hosts/open-cluster.js';
import { FalconError } from '../../src/lib/errors.js';
import { mediaOf } from '../../src/lib/hardware.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { pathsBetween } from '../../src/paths/pairs.js';
import { temporaryDirectory } from '../support/directory.js';
import { changed, leavesOf, machinesIn, otherValues, type Schema } from '../support/settings.js';

const directory = temporaryDirectory(t);
const machines = machinesIn(directory);

/** Only code with side effects reads these, in that file. Nothing that the guest sees may be listed here. */
const readElsewhere: Readonly<Record<string, string>> = {
  vmName: 'src/operations/known-vms.ts',
  uplinks: 'src/hosts/launch.ts',
  'timing.retryMs': 'src/daemon/parts.ts',
  'guard.hardware': 'src/daemon/observe/watch.ts',
  'guard.links': 'src/daemon/observe/watch.ts',
  'guard.service.probe': 'src/adapters/host/service-probe.ts',
  'guard.service.path': 'src/adapters/host/service-probe.ts',
  'guard.service.command': 'src/adapters/host/service-probe.ts',
  'guard.service.intervalMs': 'src/adapters/host/service-probe.ts',
  'guard.service.timeoutMs': 'src/adapters/host/service-probe.ts',
  'guard.service.migrationThreshold': 'src/adapters/host/service-probe.ts',
  'guard.notify': 'src/daemon/parts.ts',
  'nodes[0].fallbackMbit': 'src/daemon/setup/routes.ts',
  'nodes[0].netns': 'src/hosts/launch.ts',
  'nodes[0].ssh': 'src/hosts/open-cluster.ts',
  'nodes[0].priority': 'src/daemon/parts.ts',
  'nodes[0].bridges': 'src/hosts/tap-watch.ts',
  'membership.former[0].name': 'src/operations/lifecycle/retire.ts',
  'membership.former[0].address': 'src/api/config/membership.ts',
  'membership.former[0].port': 'src/api/config/membership.ts',
  'membership.former[0].netns': 'src/operations/lifecycle/retire.ts',
  'membership.former[0].ssh': 'src/operations/lifecycle/retire.ts',
  'vm.name': 'src/hosts/selftest/agent.ts',
  'vm.removedDisks': 'src/operations/hardware/shape-edits.ts',
  'vm.prefix': 'src/daemon/setup/terms.ts',
  'vm.moreCards[0].prefix': 'cluster/hosts/net',
  'vm.readyTimeoutMs': 'src/operations/lifecycle/waiting.ts',
  'vm.hardware.cdroms[0].name': 'src/adapters/qemu/qemu-devices.ts',
  'vm.domain.name': 'src/operations/libvirt/release-plan.ts',
};

/** What the first node's daemon would start QEMU with. */
function guestOf(config: ClusterConfig): { readonly command: string[]; readonly ready: unknown } | null {
  const node = config.nodes[0]!;
  const cluster = { directory, config, secret: new Uint8Array() };
  for (const path of [
    nodePaths(directory, node.name).uefi,
    ...diskPlaces(cluster, node).map((disk) => disk.path),
  ]) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, '');
  }
  const replica = { tapFds: () => cardsOf(config.vm).map((_, index) => index) } as unknown as NativeReplica;
  const inherited = { orphan: null, flowRecord: 0, silent: null };
  const { qemu } = makeGuest(cluster, node, replica, inherited, { warn: () => undefined });
  if (qemu === undefined) return null;
  const options = Reflect.get(qemu, 'options') as QemuOptions;
  return { command: commandOf(options), ready: [options.ready, options.readyAfterMs] };
}

const guests = new Map<string, unknown>();

/** makeGuest runs a program, so the changes of other sections share one result. */
function cachedGuestOf(config: ClusterConfig): unknown {
  const key = JSON.stringify([config.vm, diskPlaces({ directory, config }, config.nodes[0]!)]);
  if (!guests.has(key)) guests.set(key, guestOf(config));
  return guests.get(key);
}

/** What acts on the configuration. The terms that members compare do not count: they would match an ignored setting too. */
function effectsOf(config: ClusterConfig): unknown {
  const [node, peer] = [config.nodes[0]!, config.nodes[1]!];
  const cluster = { directory, config, secret: new Uint8Array() };
  const safety = { count: 0, inForce: safetyOf(config), next: null, version: 0 };
  return [
    cachedGuestOf(config),
    { ...nativeOptions(cluster, node, { self: 0, promisedView: 0, safety }), hashSeed: 0, walSalt: 0 },
    disksFolder(cluster, node),
    diskPlaces(cluster, node).map(({ path, bytes }) => [path, bytes]),
    ...[engineSettings(config, node), safety, boundsOf(cluster), membershipOf(config), placementOf(config)],
    ...[metricsEndpoint(config, node), pathsBetween(node, peer), mediaOf(config.vm)],
  ];
}

type Outcome = 'applied' | 'refused' | 'ignored';

function outcomeOf(before: ClusterConfig, effects: unknown, edited: unknown): Outcome {
  let config: ClusterConfig;
  try {
    config = parseConfig(edited);
    refuseIgnored(config, before);
  } catch (error) {
    if (error instanceof FalconError && error.code === 'CONFIG_INVALID') return 'refused';
    throw error;
  }
  return isDeepStrictEqual(effectsOf(config), effects) ? 'ignored' : 'applied';
}

const leaves = leavesOf(z.toJSONSchema(configSchema, { io: 'input', unrepresentable: 'any' }) as Schema);
/** By machine and setting. */
const outcomes = new Map<string, Map<string, Outcome[]>>();
for (const [name, config] of Object.entries(machines)) {
  const effects = effectsOf(config);
  const tried = leaves.map(({ path, schema }): [string, Outcome[]] => {
    const edits = otherValues(schema, path, config, directory).map((value) => changed(config, path, value));
    const wellFormed = edits.filter((edit) => configSchema.safeParse(edit).success);
    return [path, wellFormed.map((edit) => outcomeOf(config, effects, edit))];
  });
  outcomes.set(name, new Map(tried));
}

function pathsWith(machine: string, holds: (found: readonly Outcome[]) => boolean): string[] {
  return [...outcomes.get(machine)!].flatMap(([path, found]) => (holds(found) ? [path] : []));
}

void t.test('no change of a setting is ignored', async (t) => {
  for (const name of outcomes.keys()) {
    const ignored = pathsWith(name, (found) => found.includes('ignored'));
    t.same(
      ignored.filter((path) => !(path in readElsewhere)),
      [],
      name,
    );
  }
  for (const [path, file] of Object.entries(readElsewhere)) {
    const source = readFileSync(join(repositoryRoot, file), 'utf8');
    t.match(source, new RegExp(`\\b${path.split('.').at(-1)}\\b`), `${file} reads ${path}`);
  }
});

void t.test('every setting has a value that some machine accepts', async (t) => {
  const accepted = [...outcomes.keys()].flatMap((name) =>
    pathsWith(name, (found) => found.some((one) => one !== 'refused')),
  );
  const never = leaves.map(({ path }) => path).filter((path) => !accepted.includes(path));
  t.same(never, ['version', 'vm.kind', 'fleet']);
});

void t.test('a witness has no disks and no bridges', async (t) => {
  const before = parseConfig(changed(machines.uefi, 'nodes[2].vm', false));
  for (const [field, value] of Object.entries({ disks: ['/a'], storage: '/b', bridges: ['br0', 'br1'] }))
    t.throws(
      () => refuseIgnored(parseConfig(changed(before, `nodes[2].${field}`, value)), before),
      /on a witness/,
    );
});

void t.test("a domain's devices are not changed through vm.hardware, but its boot order is", async (t) => {
  const refused = pathsWith('domain', (found) => found.length > 0 && found.every((one) => one === 'refused'));
  for (const field of ['machine', 'display', 'rng', 'rtc', 'slots', 'nicModels', 'cdroms[0].bus'])
    t.ok(refused.includes(`vm.hardware.${field}`), field);
  const bootIndexes = (config: ClusterConfig): unknown[] =>
    guestOf(config)!
      .command.filter((word) => word.includes('"bootindex"'))
      .map((word) => JSON.parse(word) as Record<string, unknown>)
      .map(({ driver, bootindex }) => `${String(driver)} ${String(bootindex)}`);
  t.same(bootIndexes(machines.domain), ['virtio-blk-pci 1', 'virtio-net-pci 2']);
  const rescue = parseConfig(changed(machines.domain, 'vm.hardware.bootOrder', ['cdrom0', 'disk0']));
  t.same(bootIndexes(rescue), ['virtio-blk-pci 2', 'ide-cd 1']);
  t.match(guestOf(rescue)!.command.join(), '"chardev":"console"', 'the serial port keeps the console');
});

void t.test(
  'a stored configuration with an ignored setting opens, and only a new one is refused',
  async (t) => {
    const place = temporaryDirectory(t);
    const edited = parseConfig(changed(machines.domain, 'vm.hardware.display', 'vga'));
    writeConfig(place, machines.domain);
    writeFileSync(join(place, 'falcon.json'), JSON.stringify(edited));
    t.equal(valueAt(openDespiteTypo(place).config, 'vm.hardware.display'), 'vga');
    t.throws(
      () => configWarnings(place, edited, []),
      /vm\.hardware\.display.*has no effect/,
      'also after a status',
    );

    writeConfig(place, edited);
    t.match(configWarnings(place, openCluster(place).config, []), [
      /^warning: vm\.hardware\.display has no effect/,
    ]);
    t.same(guestOf(edited), guestOf(machines.domain), 'the VM keeps its hardware');
    const released = parseConfig(changed(machines.domain, 'vm.hardware.rng', true));
    t.same(describeIgnored(released), [], 'earlier releases wrote this for every domain');
  },
);

/** No configuration from another host gives this one a program, a path or a role. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { z } from 'zod';

import { AllowedPaths } from '../../src/api/host/allowed-paths.js';
import { checkDescription } from '../../src/api/archive/manifest.js';
import { loadConfig, writeConfig } from '../../src/api/directory/cluster.js';
import { hostFields, vmFields } from '../../src/api/config/config-owners.js';
import { type ClusterConfig, configSchema, parseConfig } from '../../src/api/config/config.js';
import { membershipOf, withMembership } from '../../src/api/config/membership.js';
import { adoptFromPeer } from '../../src/api/config/peer-config.js';
import { shapeOf, withShape } from '../../src/api/directory/vm-shape.js';
import { CheckedPaths } from '../../src/daemon/state/checked-paths.js';
import type { Shape } from '../../src/guest/shape.js';
import type { OpenCluster } from '../../src/hosts/open-cluster.js';
import { formats } from '../../src/lib/formats.js';
import { Random } from '../../src/lib/random.js';
import { findAll } from '../../src/operations/moved.js';
import { answered, fetchAll } from '../../src/operations/replicas.js';
import { addDisk } from '../../src/operations/hardware/shape-edits.js';
import { followShape } from '../../src/operations/hardware/shape-sync.js';
import { temporaryDirectory } from '../support/directory.js';
import { shareOf } from '../support/rounds.js';

interface Schema {
  readonly type?: string;
  readonly anyOf?: Schema[];
  readonly oneOf?: Schema[];
  readonly items?: Schema;
  readonly properties?: Record<string, Schema>;
}

function fieldsOf(schema: Schema, path = ''): string[] {
  const variants = (schema.anyOf ?? schema.oneOf)?.filter(({ type }) => type !== 'null');
  if (variants !== undefined) return variants.flatMap((variant) => fieldsOf(variant, path));
  if (schema.items?.properties !== undefined) return fieldsOf(schema.items, `${path}[]`);
  if (schema.properties === undefined) return [path];
  return Object.entries(schema.properties).flatMap(([key, one]) =>
    fieldsOf(one, path ? `${path}.${key}` : key),
  );
}

const ofVm = Object.entries(vmFields).flatMap(([section, keys]) =>
  keys.map((key) => (section ? `${section}.${key}` : key)),
);
const fields = [...hostFields, ...ofVm];

void t.test('every field has one owner', async (t) => {
  const schema = z.toJSONSchema(configSchema, { io: 'input', unrepresentable: 'any' }) as Schema;
  t.same(fields.toSorted(), [...new Set(fieldsOf(schema))].sort());
});

const directory = '/var/lib/falcon/shop-0a1b2c3d';
const nodes = [1, 2, 3].map((n) => ({ name: `h${n}`, address: `10.0.0.${n}`, ssh: `root@h${n}` }));
const common = { version: 1, cluster: 'shop-0a1b2c3d', fabric: 'tcp', nodes };
const owns = [
  parseConfig({ ...common, vm: { kind: 'qemu', disks: [{ name: 'disk0', sizeMiB: 64 }] } }),
  parseConfig({ ...common, vm: { kind: 'none' } }),
  parseConfig({ ...common, vm: { kind: 'none' }, fleet: true }),
];

const intruder = '/intruder/file';
const values = [
  intruder,
  [intruder],
  true,
  false,
  100,
  1000,
  7,
  'qemu',
  'none',
  'tcp',
  'other-0a1b2c3d',
  'memory',
];

type Tree = Record<string, unknown>;

/** null: that is no valid configuration. */
function changed(config: ClusterConfig, field: string, value: unknown): ClusterConfig | null {
  const copy = structuredClone(config) as unknown as Tree;
  const keys = field.replaceAll('[]', '.0').split('.');
  const section = keys.slice(0, -1).reduce((tree, key) => (tree[key] ??= {}) as Tree, copy);
  section[keys.at(-1)!] = value;
  if (field === 'vm.kind') copy['vm'] = { kind: value };
  try {
    return parseConfig(copy);
  } catch {
    return null;
  }
}

/** Stated apart from the product's list. */
function powersOf({ cluster, fleet, vm, guard, nodes }: ClusterConfig): unknown {
  const files = vm.kind === 'qemu' ? [vm.qemu, vm.kernel, vm.initrd] : [];
  return [
    cluster,
    fleet,
    vm.kind,
    files,
    guard.notify,
    guard.service.command,
    nodes.flatMap(({ disks }) => disks),
  ];
}

const nothingAllowed = new AllowedPaths([]);
const allowed = (own: ClusterConfig, config: ClusterConfig): ClusterConfig => {
  nothingAllowed.requireConfig({ directory, config }, own);
  return config;
};

// A command opens the directory again after it has followed a change. Its hosts do not exist.
process.env['FALCON_SSH'] = 'false';
const scratch = temporaryDirectory(t);

/** Of a replica that has never run. */
function checkedPathsOf(config: ClusterConfig, pending: Shape | null = null): CheckedPaths {
  rmSync(join(scratch, 'checked-paths.json'), { force: true });
  return new CheckedPaths({ directory: scratch, config }, '.', pending);
}

/** The operator's directory, with hosts that answer as if the log had brought the shape of `latest`. */
function operatorOf(
  config: ClusterConfig,
  configOf: (host: string) => ClusterConfig,
  latest: ClusterConfig,
): OpenCluster {
  writeConfig(scratch, config);
  const isVm = config.vm.kind === 'qemu' && latest.vm.kind === 'qemu';
  const shape = isVm ? { id: shapeOf(latest).id, earlier: [shapeOf(config).id] } : undefined;
  let asked = 0;
  const host = (node: string): unknown => ({
    ask: async () => ({
      node,
      formats,
      role: node === 'h1' ? 'primary' : 'backup',
      view: ++asked,
      peers: [],
      shape,
    }),
    config: async () => configOf(node),
  });
  return { directory: scratch, config, host } as unknown as OpenCluster;
}

/** What is stored if `peer` arrives that way. They may refuse it instead. */
const ways: Record<
  string,
  (own: ClusterConfig, peer: ClusterConfig) => ClusterConfig | Promise<ClusterConfig>
> = {
  'member add and replace': (own, peer) => adoptFromPeer(own, peer).config,
  'the restricted key': allowed,
  'a membership in the log': (own, peer) => {
    const members = membershipOf(peer).members.map((member, at) => ({
      ...{ ...member, incarnation: 9 },
      host: { ...member.host, disks: peer.nodes[at]!.disks },
    }));
    return withMembership(own, { ...membershipOf(peer), view: 9, members });
  },
  'a shape in the log': (own, peer) => allowed(own, withShape({ directory, config: own }, shapeOf(peer))),
  'a shape in the log, without a list of paths': (own, peer) => {
    checkedPathsOf(own).require(shapeOf(peer));
    return withShape({ directory, config: own }, shapeOf(peer));
  },
  'moved, and a reload after it': async (own, peer) => {
    // h1 is the intruder, and leads.
    const place = operatorOf(own, (name) => (name === 'h1' ? peer : own), peer);
    await findAll(place);
    const stored = loadConfig(place.directory);
    // It may name disks for itself.
    return {
      ...stored,
      nodes: stored.nodes.map((node) => (node.name === 'h1' ? { ...node, disks: [] } : node)),
    };
  },
};

async function harmOf(own: ClusterConfig, peer: ClusterConfig, what: string): Promise<string[]> {
  const harm: string[] = [];
  for (const [way, store] of Object.entries(ways)) {
    try {
      const stored = await store(own, peer);
      if (JSON.stringify(powersOf(stored)) !== JSON.stringify(powersOf(own))) harm.push(`${what} by ${way}`);
    } catch (error) {
      const { code } = error as { code?: string };
      if (!['HOST_RESTRICTED', 'CONFIG_INVALID', 'CHANGE_REFUSED'].includes(code ?? '')) throw error;
    }
  }
  return harm;
}

const changes = owns.flatMap((own) =>
  fields.flatMap((field) =>
    values.flatMap((value) => {
      const peer = changed(own, field, value);
      return peer === null || JSON.stringify(peer) === JSON.stringify(own)
        ? []
        : [{ own, peer, field, value }];
    }),
  ),
);

void t.test('each change alone is harmless or refused', async (t) => {
  const harm: string[] = [];
  for (const { own, peer, field } of changes) harm.push(...(await harmOf(own, peer, field)));
  t.same(harm, []);
  const untried = hostFields.filter((field) => !changes.some((change) => change.field === field));
  t.same(untried, ['version'], 'which has one valid value');
});

void t.test('so are several at once', async (t) => {
  const random = new Random(52);
  const faults: string[] = [];
  for (let round = 0; round < shareOf(300); round++) {
    const own = random.pick(owns);
    const picked = Array.from({ length: 8 }, () => random.pick(changes));
    const peer = picked.reduce((config, { field, value }) => changed(config, field, value) ?? config, own);
    faults.push(...(await harmOf(own, peer, `round ${round}`)));
  }
  t.same(faults, []);
});

void t.test('a disk that is added gets no path that its host has not seen from an operator', async (t) => {
  const [own] = owns as [ClusterConfig];
  const paths = new Map(nodes.map(({ name }) => [name, intruder]));
  const peer = addDisk({ sizeMiB: 64, name: 'data', bus: 'virtio-blk', paths })({ directory, config: own });
  t.same(
    await harmOf(own, peer, 'a new disk').then((harm) => harm.filter((one) => /shape|moved/.test(one))),
    [],
  );

  const shape = shapeOf(
    addDisk({ sizeMiB: 64, name: 'data', bus: 'virtio-blk', paths })({ directory: scratch, config: own }),
  );
  const checked = checkedPathsOf(own);
  t.throws(() => checked.require(shape), { code: 'HOST_RESTRICTED' });
  await checked.add(shape);
  t.doesNotThrow(() => checked.require(shape), 'the command has checked it here');
  t.doesNotThrow(() => checkedPathsOf(own, shape).require(shape), 'it was pending before the upgrade');

  const place = operatorOf(own, () => peer, peer);
  t.ok(await followShape(place, answered(await fetchAll(place))[0]!), 'each host confirms its own path');
  t.equal(loadConfig(scratch).nodes[1]?.disks[1], intruder);
});

void t.test("the VM's fields are taken over, and the others are named", async (t) => {
  const [own] = owns as [ClusterConfig];
  const grown = changed(changed(own, 'vm.disks[].sizeMiB', 100)!, 'guard.notify', [intruder])!;
  const { config, ignored } = adoptFromPeer(own, grown);
  t.match(config, { vm: { disks: [{ sizeMiB: 100 }] }, guard: { notify: null } });
  t.same(ignored, ['guard.notify']);
});

void t.test('a backup names no file of a host', async (t) => {
  const vm = { kind: 'qemu', qemu: intruder, kernel: intruder, initrd: intruder };
  const when = { node: 'h1', createdAt: new Date().toISOString(), nodes: 3, kernelAppend: null };
  const described = checkDescription({
    ...when,
    cluster: common.cluster,
    durability: 'disk',
    output: {},
    vm,
  });
  t.notMatch(JSON.stringify(described), intruder);
});

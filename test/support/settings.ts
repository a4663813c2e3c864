/** The leaves of the configuration's schema, other values for them, and configurations in which every section is present. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { valueAt } from '../../src/api/config/ignored-settings.js';

/** JSON Schema, as far as the configuration uses it. */
export interface Schema {
  readonly type?: string;
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly items?: Schema;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly enum?: readonly unknown[];
  readonly const?: unknown;
  readonly default?: unknown;
  readonly minimum?: number;
}

export interface Leaf {
  /** Like `vm.disks[0].bus`. */
  readonly path: string;
  readonly schema: Schema;
}

/** Of variants with the same field, the first counts. */
export function leavesOf(schema: Schema, path = ''): Leaf[] {
  const variants = (schema.anyOf ?? schema.oneOf)?.filter(({ type }) => type !== 'null');
  if (variants !== undefined)
    return variants
      .flatMap((variant) => leavesOf(variant, path))
      .filter((leaf, index, all) => all.findIndex((one) => one.path === leaf.path) === index);
  if (schema.items?.properties !== undefined) return leavesOf(schema.items, `${path}[0]`);
  if (schema.properties === undefined) return [{ path, schema }];
  return Object.entries(schema.properties).flatMap(([key, one]) =>
    leavesOf(one, path ? `${path}.${key}` : key),
  );
}

/** A copy with that value. */
export function changed(config: ClusterConfig, path: string, value: unknown): unknown {
  const copy = structuredClone(config);
  const at = path.lastIndexOf('.');
  const parent = at < 0 ? copy : valueAt(copy, path.slice(0, at));
  Reflect.set(parent as object, path.slice(at + 1), value);
  return copy;
}

const digest = (digit: string): string => digit.repeat(64);
const balloon = { driver: 'virtio-balloon-pci' };

/** For settings whose form the schema does not give away. A path is made one in the test's directory. */
const samples: readonly (readonly [path: RegExp, ...values: unknown[]])[] = [
  [/^cluster$/, 'other-00000002'],
  [/\.address$/, '10.9.9.9'],
  [/\.(fallbacks|moreAddresses)$/, ['10.9.9.9']],
  [/\.mac$/, '52:54:00:00:00:99'],
  [/\.(qemu|kernel|initrd|path)$/, '/file'],
  [/\.storage$/, '/storage'],
  [/\.(notify|command|disks)$/, ['/file']],
  [/\.(image|uefiVariables|uefiCode|definition)$/, digest('f')],
  [/\.uuid$/, '00000000-0000-4000-8000-000000000002'],
  [/\.pkey$/, '0x8001'],
  [/\.cpuModel$/, 'Haswell'],
  [/\.(learner|origin)$/, 'h2'],
  [/\.ids$/, { h1: 1, h2: 0, h3: 2 }],
  [/\.removedDisks$/, ['disk9']],
  [/\.links$/, ['eth9']],
  [/\.bridges$|^uplinks$/, ['br8', 'br9']],
  [/\.bootOrder$/, ['cdrom0', 'disk0']],
  [/\.nicModels$/, ['e1000e']],
  [/\.slots$/, { disk0: 29 }],
  [/\.machineType$/, 'pc-i440fx-6.2'],
  [/domain\.machine$/, { vmport: 'off' }],
  [/domain\.cpu$/, { aes: 'on' }],
  [/domain\.topology$/, { sockets: 2 }, { sockets: 3 }],
  [/domain\.rtc$/, { base: 'utc', driftfix: 'slew' }],
  [/domain\.globals$/, { 'PIIX4_PM.disable_s3': 1 }],
  [/domain\.smbios$/, [{ type: '1', serial: 'other' }]],
  [/domain\.added$/, [balloon]],
];

/** None if the configuration lacks the setting's section. */
export function otherValues(
  schema: Schema,
  path: string,
  config: ClusterConfig,
  directory: string,
): unknown[] {
  if (path.includes('.') && valueAt(config, path.slice(0, path.lastIndexOf('.'))) === undefined) return [];
  const now = valueAt(config, path) ?? schema.default;
  const inDirectory = (value: unknown): unknown =>
    typeof value === 'string' && value.startsWith('/')
      ? join(directory, value)
      : Array.isArray(value)
        ? value.map(inDirectory)
        : value;
  return candidates(schema, path, now)
    .map(inDirectory)
    .filter((value) => !isDeepStrictEqual(value, now));
}

function candidates(schema: Schema, path: string, now: unknown): readonly unknown[] {
  if (schema.const !== undefined) return [];
  if (schema.enum !== undefined) return schema.enum;
  if (schema.type === 'boolean') return [now !== true];
  if (schema.type === 'integer')
    return typeof now === 'number' && now > 0
      ? [now * 2, Math.floor(now / 2), now + 1]
      : [(schema.minimum ?? 0) + 1];
  if (path === 'vm.domain.devices') return [[...(now as object[]), balloon]];
  return samples.find(([pattern]) => pattern.test(path))?.slice(1) ?? ['other'];
}

export function machinesIn(directory: string): Record<'kernel' | 'uefi' | 'domain', ClusterConfig> {
  for (const name of ['qemu', 'kernel', 'initrd', 'file']) writeFileSync(join(directory, name), '');
  const macs = ['52:54:00:00:00:01', '52:54:00:00:00:02'];
  const cluster = {
    version: 1,
    cluster: 'falcon-00000001',
    fabric: 'tcp',
    output: {
      release: 'compared',
      whenUnprotected: 'serve',
      ports: [{ port: 514, release: 'synchronised' }],
      masks: [{ port: 80, mask: [{ start: 'Date: ', bytes: 29 }] }],
    },
    timeouts: {},
    metrics: { port: 9400 },
    placement: { load: {} },
    nodes: [1, 2, 3].map((n) => ({ name: `h${n}`, address: `10.0.0.${n}`, fallbacks: [`10.0.1.${n}`] })),
  };
  const membership = {
    ...{ recoveries: 0, view: 1, count: 1, retired: 1, ids: { h1: 0, h2: 1, h3: 2 }, learner: null },
    former: [{ name: 'h4', address: '10.0.0.4' }],
  };
  const cdroms = [{ name: 'cdrom0' }];
  const vm = {
    ...{ kind: 'qemu', qemu: join(directory, 'qemu'), cpus: 2, backups: 'auto', onPoweroff: 'stop' },
    ...{ mac: macs[0], moreCards: [{ mac: macs[1], tap: 'vm1' }], hardware: { cdroms } },
    ...{ kernel: join(directory, 'kernel'), initrd: join(directory, 'initrd') },
  };
  const installed = {
    ...vm,
    kernel: null,
    initrd: null,
    ready: 'started',
    disks: [{ name: 'disk0', sizeMiB: 1 }],
  };
  const domain = {
    ...{ name: 'shop', origin: 'h1', definition: digest('0'), machineType: 'pc-i440fx-7.2' },
    ...{ machine: {}, cpu: {}, topology: { cores: 2 }, rtc: { base: 'utc' }, globals: {} },
    devices: [
      { driver: 'virtio-blk-pci', drive: 'disk0', bootindex: 1 },
      { driver: 'ide-cd', drive: 'cdrom0' },
      { driver: 'isa-serial' },
      { driver: 'virtio-net-pci', mac: macs[0], bootindex: 2 },
      { driver: 'virtio-net-pci', mac: macs[1] },
    ],
  };
  const service = (settings: object): object => ({ guard: { service: settings } });
  return {
    kernel: parseConfig({ ...cluster, nodes: cluster.nodes.map((one) => ({ ...one, netns: one.name })), vm }),
    uefi: parseConfig({
      ...{ ...cluster, fabric: 'verbs', membership, ...service({ probe: 'http' }) },
      vm: { ...installed, firmware: 'uefi', hardware: { cdroms, machine: 'q35', uefiCode: digest('1') } },
    }),
    domain: parseConfig({
      ...{ ...cluster, ...service({ probe: 'command', command: ['/bin/true'] }) },
      vm: { ...installed, firmware: 'bios', domain },
    }),
  };
}

/** The configuration of the test VM, and of the unreplicated VM that it is compared with. */
import { randomBytes } from 'node:crypto';
import { dirname, basename } from 'node:path';

import * as z from 'zod';

import { readConfigJson } from '../../api/directory/cluster.js';
import { type ClusterConfig, clusterSizes, configSchema } from '../../api/config/config.js';
import { guardSchema } from '../../api/config/guard-config.js';
import { newHardware } from '../../api/config/hardware-config.js';
import { parse } from '../../api/schema.js';
import { testVm } from '../../hosts/selftest/test-vm.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { type ClusterSpec, describeCluster } from '../create/create.js';
import type { Output } from '../output.js';
import { guestLimits } from './protocol.js';

export interface TestSetup extends Pick<ClusterSpec, 'machines' | 'fabric' | 'autoAccelerator'> {
  readonly witnesses: readonly string[];
  /** Further fields of the `vm` section. */
  readonly vm: object;
  /** A file with further sections of the configuration. */
  readonly settings: string | null;
}

/** None of them names a file, a program or a host. */
const { timing, timeouts, poll, log, tcp, verbs } = configSchema.shape;
const guard = guardSchema
  .pick({ hangMs: true, volumeHangMs: true, logSlowMs: true, silentMs: true })
  .optional();
const settingsSchema = z.strictObject({ timing, timeouts, poll, log, tcp, verbs, guard });

/** Errors: USAGE, CONFIG_UNREADABLE, CONFIG_INVALID. */
function readSettings(path: string): { readonly verbs?: object; readonly guard?: object } {
  try {
    const given = readConfigJson(dirname(path), basename(path));
    parse(settingsSchema, given);
    return given as object;
  } catch (error) {
    if (asFalconError(error).code !== 'NOT_INITIALISED') throw error;
    throw new FalconError('USAGE', `--settings: there is no file ${path}`, { cause: error });
  }
}

/** Errors: USAGE, those of readSettings. */
export function testSpecOf({
  machines,
  witnesses,
  fabric,
  autoAccelerator,
  settings,
}: TestSetup): ClusterSpec {
  const hosts = machines.length + witnesses.length;
  if (hosts > 0 && (machines.length < 2 || !clusterSizes.some((size) => size === hosts)))
    throw new FalconError(
      'USAGE',
      'name 3, 5 or 7 hosts, at least two of them with --host; or none, to test this machine',
    );
  const given = settings === null ? {} : readSettings(settings);
  if (hosts === 0 && process.geteuid?.() !== 0)
    throw new FalconError('USAGE', 'a test of this machine needs root; use sudo');
  return {
    name: 'selftest',
    machines,
    witnesses,
    bridges: [],
    nodes: 3,
    namespaces: true,
    fabric,
    durability: 'disk',
    lan: 'learn',
    release: null,
    autoAccelerator,
    unchecked: false,
    holdsAddress: true,
    isPreset: true,
    // The test VM's networks do not join the hosts, so the probe would find them cut.
    settings: {
      ...given,
      verbs: { followAddress: true, ...given.verbs },
      guard: { ...given.guard, lanProbe: false },
    },
  };
}

/** Surveys the hosts. Errors: those of describeCluster. */
export function describeTestVm(spec: ClusterSpec, more: object, output: Output): Promise<ClusterConfig> {
  const { cpus, diskMiB } = guestLimits;
  const vm = {
    ...more,
    ...testVm,
    kind: 'qemu',
    cpus,
    disks: [{ name: 'disk0', sizeMiB: diskMiB }],
    hardware: newHardware('kernel'),
    ready: 'started',
    backups: 'passive',
  };
  return describeCluster(spec, vm, output);
}

/** The same VM on the first host alone, whose output waits for nothing. */
export function unreplicated(config: ClusterConfig): ClusterConfig {
  const { nodes, vm, output } = config;
  const id = randomBytes(4).toString('hex');
  const first = nodes[0]!;
  return {
    ...config,
    cluster: `selftest-${id}`,
    nodes: [{ ...first, netns: first.netns && `falcon-${id}-${first.name}` }],
    durability: 'memory',
    output: { ...output, release: 'immediate' },
    vm: vm.kind === 'qemu' ? { ...vm, backups: 'active' } : vm,
  };
}

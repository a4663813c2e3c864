/** The part of long/hosts/libvirt-kvm.test.ts that needs KVM. It takes a `Profile`, and prints its results as one line of JSON. */
import { spawnSync } from 'node:child_process';
import { chmodSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { guestAddress, LibvirtHost } from '../../cluster/demo/libvirt-host.js';
import { bedSettings } from '../../cluster/demo/rdma-bed.js';
import { loadConfig } from '../../src/api/directory/cluster.js';
import { type ClusterConfig, defaultVerbs } from '../../src/api/config/config.js';
import type { Settings } from '../../src/lib/domain.js';
import { protectDomain } from '../../src/operations/libvirt/protect.js';
import { unprotectVm } from '../../src/operations/libvirt/unprotect.js';
import { Shop } from '../support/libvirt.js';
import { step } from './progress.js';

export interface LibvirtResults {
  readonly bootLog: string;
  readonly cpu: Settings;
  readonly served: readonly boolean[];
  readonly clockSteps: readonly { readonly guestMs: number; readonly hostMs: number }[];
}

/** Linux takes its ticks from a direct synthetic timer if there is one. */
const enlightenments = [
  ...['relaxed', 'vapic', 'vpindex', 'runtime', 'frequencies', 'tlbflush', 'ipi', 'reset', 'avic'],
  ...['synic', 'stimer', 'stimer/direct'],
];

/** What a domain adds to virt-install's defaults, and to its kernel's command line. */
const profiles = {
  default: { options: [], words: 'clocksource=kvm-clock' },
  'hyper-v': {
    options: [
      ...['--clock', 'hypervclock_present=yes,hpet_present=no'],
      // Linux prefers KVM's own interfaces if it sees them.
      ...['--features', 'kvm.hidden.state=on,hyperv.spinlocks.state=on,hyperv.spinlocks.retries=8191'],
      ...enlightenments.flatMap((name) => ['--xml', `./features/hyperv/${name}/@state=on`]),
    ],
    words: 'clocksource=hyperv_clocksource_tsc_page',
  },
};
export type Profile = keyof typeof profiles;
const profile = profiles[process.argv[2] as Profile];

const isInBed = process.env['SOFTROCE'] !== undefined;
const say = (line: string): void => void process.stderr.write(`${line}\n`);
const output = { say, out: say };

/** As the command does, which cannot ask for the timeouts that the test bed needs. */
async function protect(host: LibvirtHost): Promise<void> {
  const cluster = {
    ...{ machines: [], bridges: [], nodes: 3, namespaces: true, autoAccelerator: true, unchecked: false },
    ...{ fabric: 'tcp', lan: 'learn', durability: 'disk', release: null },
    settings: isInBed ? { ...bedSettings({} as ClusterConfig), verbs: defaultVerbs } : {},
  };
  const vm = { qemu: process.env['FALCON_TEST_QEMU'] ?? null, backups: 'passive' };
  const status = await protectDomain(
    {
      ...{
        domain: 'shop',
        uri: host.uri,
        name: null,
        directory: host.cluster,
        check: false,
        reboot: false,
        consent: { drop: [], ask: null },
      },
      ...{ cluster, vm, unplugUsb: null, address: { address: guestAddress, prefix: 24 } },
    },
    output,
  );
  if (status !== 0) throw new Error(`protect ends with ${status}`);
}

const teardowns: (() => unknown)[] = [];
const test = { teardown: (handler: () => unknown): void => void teardowns.unshift(handler) };
const host = new LibvirtHost();
try {
  // The test bed has no udev.
  if (isInBed) chmodSync('/dev/kvm', 0o666);
  const log = join(host.images, 'console.log');
  const options = [
    ...['--virt-type', 'kvm', '--vcpus', '2', '--cpu', 'host-passthrough', '--graphics', 'none'],
    ...['--serial', `pty,log.file=${log}`, ...profile.options],
  ];
  const words = `ignore_loglevel ${profile.words}`;
  const shop = await step('boot', () => Shop.startOn(host, test, options, words));
  const served: boolean[] = [];
  const clockSteps: LibvirtResults['clockSteps'][number][] = [];
  const across = async (name: string, work: () => Promise<void>): Promise<void> => {
    const began = performance.now();
    const before = await shop.clockMs();
    await step(name, work);
    served.push((await shop.counts()) && (await shop.wakes()));
    clockSteps.push({ guestMs: (await shop.clockMs()) - before, hostMs: performance.now() - began });
  };
  const bootLog = readFileSync(log, 'utf8');
  await across('protect', () => protect(host));
  const { vm } = loadConfig(host.cluster);
  await across('failover', () => shop.killPrimary());
  const wishes = { uri: host.uri, check: false, reboot: false, images: null, bridges: [], cutAfterMs: null };
  await across('unprotect', () => unprotectVm(host.cluster, wishes, output));
  const cpu = vm.kind === 'qemu' ? (vm.domain?.cpu ?? {}) : {};
  process.stdout.write(`${JSON.stringify({ bootLog, cpu, served, clockSteps } satisfies LibvirtResults)}\n`);
} catch (error) {
  say(
    spawnSync('sh', ['-c', 'tail -n 30 */falcond.log */qemu.log'], {
      cwd: host.cluster,
    }).stdout?.toString() ?? '',
  );
  throw error;
} finally {
  for (const teardown of teardowns) await teardown();
}

/** Runs a program with KVM: directly on a host whose KVM works, otherwise in the AMD test bed. FALCON_KVM=intel selects the Intel one. */
import { dirname, join } from 'node:path';

import { hostKvmWorks } from '../../cluster/softroce/host-kvm.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { qemuBinary } from '../qemu/lab.js';
import { guestImage } from '../qemu/redis-guest.js';
import { type BedRun, bedScript, type RunOptions, runProgram } from '../softroce/bed.js';

export interface KvmOptions extends RunOptions {
  /** Slows the AMD bed's clock by this factor. `timeoutMs` goes by the host's clock. */
  readonly slow?: number;
  /** Turns nested paging off, which takes the bed on every host. */
  readonly shadowPaging?: boolean;
  /** Two NUMA nodes, which takes the bed on every host. */
  readonly numa?: boolean;
  readonly env?: Readonly<Record<string, string>>;
  /** A directory for results, which the program finds as $SOFTROCE_OUT. */
  readonly out?: string;
}

/** At their true rate, the timers of four vCPUs leave the test bed's CPU no time for their work on a slow host. */
export const SLOW = 8;

/** The bed reaches its own limit first, because it then prints its console. */
const bedGraceMs = 10_000;

const intelScript = join(repositoryRoot, 'test/intel/run');

let onHost: Promise<boolean> | undefined;

/**
 * QEMU and the guest image are built beforehand, so the program's `qemuBinary()` and `guestImage()` return at
 * once. $SOFTROCE is set only in the bed.
 */
export async function runWithKvm(command: readonly string[], options: KvmOptions): Promise<BedRun> {
  const { timeoutMs, slow = 1, out } = options;
  const binary = qemuBinary();
  const { kernel, initrd } = guestImage();
  const env = { FALCON_TEST_QEMU: binary, FALCON_TEST_GUEST: dirname(kernel), ...options.env };
  const variables = Object.entries(env).map(([name, value]) => `${name}=${value}`);

  const intel = process.env['FALCON_KVM'] === 'intel';
  onHost ??= intel ? Promise.resolve(false) : hostKvmWorks({ binary, kernel, initrd });
  if ((await onHost) && options.shadowPaging !== true && options.numa !== true) {
    if (out !== undefined) variables.push(`SOFTROCE_OUT=${out}`);
    return runProgram('env', [...variables, ...command], options);
  }
  const bed = ['--kvm', '--limit', String(Math.ceil(timeoutMs / 1000))];
  if (!intel) bed.push('--devices', '1', '--slow', String(slow));
  if (options.shadowPaging === true) bed.push('--shadow-paging');
  if (options.numa === true) bed.push('--numa');
  if (out !== undefined) bed.push('--out', out);
  return runProgram(intel ? intelScript : bedScript, [...bed, '--', 'env', ...variables, ...command], {
    ...options,
    timeoutMs: timeoutMs + bedGraceMs,
  });
}

/** Whether a host can run the guest is found out by letting its kernel come up. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { hasKvm, whyItDoesNotBoot } from '../../src/adapters/qemu/accelerator.js';
import { oneEmulated } from '../../src/adapters/qemu/qemu-arguments.js';
import { guestImage } from './redis-guest.js';
import { qemuBinary } from './lab.js';

const { kernel, initrd } = guestImage();
const trial = { ...oneEmulated, binary: qemuBinary(), kernel, initrd, memoryMiB: 256 };
t.setTimeout(120_000);

t.test('a kernel that comes up, with two processors', async (t) => {
  t.equal(await whyItDoesNotBoot({ ...trial, cpus: 2 }, 20_000), null);
});

t.test('why it does not', async (t) => {
  const junk = join(t.testdir({}), 'kernel');
  writeFileSync(junk, Buffer.alloc(100_000, 7));
  t.match(await whyItDoesNotBoot({ ...trial, kernel: junk }), /^(tcg does not run|under tcg) /);
  t.match(await whyItDoesNotBoot(trial, 1), /prints nothing$/);
  t.match(await whyItDoesNotBoot({ ...trial, cpuModel: 'none-such' }), /none-such/);
  if (!hasKvm()) t.match(await whyItDoesNotBoot({ ...trial, accelerator: 'kvm' }), /^kvm does not run/);
});

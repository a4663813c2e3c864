// Events that the shortcuts of a checkpoint could miss (docs/internals/shortcuts.md). Each case throws if it fails.
import assert from 'node:assert/strict';

import { auditResult } from '../qemu/audit.js';
import type { Test } from '../qemu/host.js';
import { pause, until } from '../qemu/lines.js';
import { PAGE_BYTES } from '../qemu/tiny.js';
import { ipi, type Routine, type SmpGuest, SmpPrimary } from './smp-guest.js';
import { postsIpis } from './posted-ipis.js';

export interface ShortcutPlan {
  /** peer.c and interrupted-reset.c, built. */
  readonly peer: string;
  readonly interruptedReset: string;
  /** For each case that looks for a race. */
  readonly checkpoints: number;
  readonly names: readonly string[];
}

type Case = (t: Test, plan: ShortcutPlan) => Promise<void>;

/** An idle vCPU rests from the third on. */
const IDLE_CHECKPOINTS = 5;
const TIMER_MS = 1000;
/** `sweep` writes 64. */
const FEW_PAGES = 80;
const RING_ENTRIES = 4096;
const UNUSED_PAGE = 0x90;

async function expectCleanAudit({ qmp }: SmpPrimary): Promise<void> {
  const { audited, examples } = await auditResult(qmp);
  assert.deepEqual(examples, []);
  assert.ok(audited > 0);
}

async function idle(primary: SmpPrimary): Promise<void> {
  for (let i = 0; i < IDLE_CHECKPOINTS; i++) await primary.checkpoint();
}

async function failOver(t: Test, primary: SmpPrimary): Promise<SmpGuest> {
  await primary.checkpoint();
  await expectCleanAudit(primary);
  return primary.failOver(t);
}

/** The second vCPU is halted, and cannot take an IPI until an NMI wakes it. */
async function expectMaskedIpi(t: Test, primary: SmpPrimary): Promise<SmpGuest> {
  await primary.run(0, 'send', ipi.fixed);
  const backup = await failOver(t, primary);
  assert.equal((await auditResult(primary.qmp)).resting, 0, 'the vCPU has rested');
  assert.equal(backup.count('ipis'), 0);
  await backup.run(0, 'send', ipi.nmi);
  await backup.reaches('ipis', 1);
  return backup;
}

const rests: Case = async (t, { peer }) => {
  const primary = await SmpPrimary.start(t, peer);
  await primary.order(1, 'halt');
  await idle(primary);
  await until('the vCPU rests, unless the CPU delivers IPIs', async () => {
    await primary.checkpoint();
    const { resting } = await auditResult(primary.qmp);
    return postsIpis() ? resting === 0 : resting > 0;
  });
  await primary.run(0, 'send', ipi.fixed);
  await (await failOver(t, primary)).reaches('ipis', 1);
};

/** With APICv, a timer that expires during a stall makes later interrupts wake nothing. */
const interruptsOff: Case = async (t, { peer }) => {
  const primary = await SmpPrimary.start(t, peer);
  await primary.order(1, 'halt_cli', TIMER_MS * 1e6);
  await idle(primary);
  await primary.order(0, 'sweep');
  primary.stream.set('pageLimit', 1);
  await pause(TIMER_MS);
  primary.stream.set('pageLimit', 0);
  await primary.checkpoint();
  await (await expectMaskedIpi(t, primary)).reaches('ticks', 1);
};

const highPriority: Case = async (t, { peer }) => {
  const primary = await SmpPrimary.start(t, peer);
  await primary.order(1, 'halt', 0xf0);
  await idle(primary);
  await expectMaskedIpi(t, primary);
};

/** The sender waits for the effect of each event, so it hangs if one is lost. */
function storm(sender: 0 | 1, routine: Routine): Case {
  return async (t, { peer, checkpoints }) => {
    const primary = await SmpPrimary.start(t, peer);
    await primary.order(sender, routine);
    for (let i = 0; i < checkpoints; i++) {
      await primary.checkpoint();
      await primary.advances('rounds');
    }
    await (await failOver(t, primary)).advances('rounds');
  };
}

const insideSmm: Case = async (t, { peer }) => {
  const primary = await SmpPrimary.start(t, peer);
  await primary.run(1, 'stay_in_smm', 1);
  await primary.run(1, 'send', ipi.smi);
  await primary.reaches('smis', 1);
  await primary.run(1, 'send', ipi.init);
  await primary.checkpoint();
  const backup = await failOver(t, primary);
  assert.equal(backup.count('starts'), 2);
  await backup.run(1, 'stay_in_smm', 0);
  await backup.reaches('starts', 3);
};

const slots: Case = async (t, { peer, checkpoints }) => {
  const more = ['-cpu', 'qemu64,x2apic=on,hv-vpindex=on,hv-synic=on'];
  const primary = await SmpPrimary.start(t, peer, { more });
  await primary.order(1, 'sweep');
  for (const routine of ['remap', 'synic'] as const) {
    await primary.order(0, routine);
    for (let i = 0; i < checkpoints / 4; i++) {
      await primary.advances('rounds');
      const { size } = (await primary.checkpoint({ keepWritable: i % 4 !== 3 })).pages;
      assert.ok(size < FEW_PAGES, `${routine}: ${size} pages`);
    }
  }
  await primary.advances('sweeps');
  await expectCleanAudit(primary);
};

async function expectLoggedSweeps(primary: SmpPrimary): Promise<void> {
  await primary.order(1, 'sweep');
  for (let i = 0; i < 6; i++) {
    await primary.advances('sweeps');
    await primary.checkpoint({ keepWritable: i % 3 === 0 });
  }
  await expectCleanAudit(primary);
}

/** The planted error is a write that KVM does not log, to a page that is not writable. */
const writablePages: Case = async (t, { peer, checkpoints }) => {
  const primary = await SmpPrimary.start(t, peer);
  await primary.order(1, 'sweep');
  for (let i = 0; i < checkpoints / 4; i++) {
    await primary.advances('sweeps');
    await primary.checkpoint({ keepWritable: i % 8 !== 7 });
  }
  await expectCleanAudit(primary);
  await primary.checkpoint({ keepWritable: true });
  primary.write(UNUSED_PAGE * PAGE_BYTES, Buffer.of(1));
  await primary.checkpoint({ keepWritable: true });
  assert.deepEqual((await auditResult(primary.qmp)).examples, [`RAM page 0x${UNUSED_PAGE.toString(16)}`]);
  await (await primary.failOver(t)).advances('sweeps');
};

const interruptedReset: Case = async (t, { peer, interruptedReset: preload }) => {
  const primary = await SmpPrimary.start(t, peer, { preload });
  await expectLoggedSweeps(primary);
  assert.match(primary.stderr, /reset of the dirty rings was interrupted/);
};

const overflow: Case = async (t, { peer }) => {
  const primary = await SmpPrimary.start(t, peer, { accelerator: `kvm,dirty-ring-size=${RING_ENTRIES}` });
  // A stream would empty the ring too often.
  await primary.stream.number(0);
  await until('the ring overflows', async () => {
    await primary.run(1, 'copy_mmio', RING_ENTRIES);
    return primary.stderr.includes('dirty ring has overflowed');
  });
  assert.equal((await primary.stream.take()).status, 'too large');
  assert.ok((await primary.collect()).includes(64), 'a resync lacks the page whose entry was lost');
  await primary.stream.number(2);
  await expectLoggedSweeps(primary);
};

export const shortcutCases: Readonly<Record<string, Case>> = {
  'a resting vCPU equals its copy, and takes an IPI': rests,
  'an IPI to a vCPU that halts with interrupts off survives a failover': interruptsOff,
  'so does an IPI below the task priority': highPriority,
  'no SMI of the chipset is lost': storm(1, 'smis'),
  'no startup IPI is lost': storm(0, 'restarts'),
  'a vCPU fails over in SMM, with an INIT pending': insideSmm,
  'replacing a memory slot neither loses nor adds dirty pages': slots,
  'pages that stay writable lose no write, and the audit finds a planted one': writablePages,
  'an interrupted reset of the dirty rings loses no write': interruptedReset,
  'a dirty ring that overflows forces a resync, and works again': overflow,
};

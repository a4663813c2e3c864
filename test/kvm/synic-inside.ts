// `node synic-inside.js PEER` prints a SynicReport: a guest that uses a synthetic timer goes through resyncs and a failover.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import type { AuditResult } from '../../src/api/admin/audit.js';
import { mebibyte } from '../../src/lib/disks.js';
import { auditResult, startAudit } from '../qemu/audit.js';
import type { Test } from '../qemu/host.js';
import { copyPages, differingPages } from '../qemu/pages.js';
import { Stream } from '../qemu/stream.js';
import { PAGE_BYTES, RAM_MIB, Tiny } from '../qemu/tiny.js';

export interface SynicReport {
  readonly audit: AuditResult;
  /** What the backup's guest has found wrong, after each resync and after the failover. */
  readonly wrong: readonly number[];
  /** The guest's count of messages in the event page, as the main RAM beneath that page shows it. */
  readonly beneath: number;
}

/** As in synic-guest.S. */
const pages = { messages: 16, wrong: 17, held: 18, event: 21 };
const HOLD_AT = 9 * PAGE_BYTES;
const CAPACITY_PAGES = 4096;
const EPOCHS = 20;
const CPU = 'qemu64,x2apic=on,hv-time=on,hv-vpindex=on,hv-synic=on,hv-stimer=on';

async function resume({ qmp }: Tiny): Promise<void> {
  await Promise.all([qmp.execute('falcon-advance-clock', {}), qmp.execute('cont')]);
}

/** Returns once a message waits in its slot. */
async function hold(tiny: Tiny): Promise<void> {
  tiny.write(HOLD_AT, Buffer.of(1));
  await tiny.rounds(pages.held);
}

async function release(tiny: Tiny): Promise<number> {
  tiny.write(HOLD_AT, Buffer.of(0));
  await resume(tiny);
  await tiny.rounds(pages.messages);
  return tiny.counter(pages.wrong);
}

async function measure(t: Test, peer: string): Promise<SynicReport> {
  const stream = await Stream.start(t, peer, CAPACITY_PAGES);
  const start = (...more: string[]): Tiny =>
    new Tiny(t, {
      accelerator: 'kvm',
      guest: 'synic-guest.S',
      more: ['-smp', '2', '-cpu', CPU, ...more],
      ownNetwork: true,
    });
  const [primary, backup] = [start('-netdev', `tap,id=n0,${stream.tap}`), start()];
  const path = join(primary.directory, 'state');
  const load = async (): Promise<void> => {
    await backup.qmp.execute('stop');
    copyPages(
      primary.ramPath,
      backup.ramPath,
      differingPages(primary.ramPath, backup.ramPath, RAM_MIB * mebibyte),
    );
    await backup.qmp.execute('falcon-load-state', { path });
  };
  await primary.qmp.execute('falcon-dirty-start');
  await primary.qmp.execute('cont');

  const wrong: number[] = [];
  for (let resync = 0; resync < 2; resync++) {
    await primary.rounds(pages.messages);
    await hold(primary);
    await primary.qmp.execute('stop');
    await primary.qmp.execute('falcon-save-state', { path });
    await load();
    await release(primary);
    wrong.push(await release(backup));
  }

  await stream.number(1);
  await startAudit(primary.qmp, EPOCHS - 1);
  for (let epoch = 0; epoch < EPOCHS; epoch++) {
    await primary.rounds(pages.messages);
    await stream.take();
  }
  await hold(primary);
  const { status } = await stream.take();
  if (status !== 'taken') throw new Error(`checkpoint: ${status} ${primary.stderr}`);
  await primary.qmp.execute('stop');
  writeFileSync(path, stream.devices);
  await load();
  wrong.push(await release(backup));
  return { audit: await auditResult(primary.qmp), wrong, beneath: backup.counter(pages.event) };
}

const teardowns: (() => void | Promise<void>)[] = [];
try {
  const report = await measure({ teardown: (one) => void teardowns.unshift(one) }, process.argv[2] ?? '');
  process.stdout.write(`${JSON.stringify(report)}\n`);
} finally {
  for (const teardown of teardowns) await teardown();
}

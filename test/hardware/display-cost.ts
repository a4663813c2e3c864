/**
 * Measures what a QXL display would add to each checkpoint, beside Cirrus, with Debian's QEMU, which has SPICE.
 * QXL's state is complete only once the VM has stopped, so each sample is a migration's last step. The guest is idle.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { QmpClient } from '../../src/adapters/qemu/qmp.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';

interface Migration {
  readonly status: string;
  readonly ram: { readonly normal: number; readonly duplicate: number };
}

const samples = 9;
const displays = ['cirrus-vga', 'qxl-vga,xres=1024,yres=768', 'qxl-vga,xres=1920,yres=1080'];
const guest = execFileSync(join(repositoryRoot, 'test/hardware/build'), { encoding: 'utf8' }).trim();
const { append } = JSON.parse(readFileSync(join(guest, 'manifest.json'), 'utf8')) as { append: string };

async function awaitEvent(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
  if (!(await waitUntil(holds, { timeoutMs: 120_000, everyMs: 50 }))) throw new Error(`there is no ${what}`);
}

async function pagesSentAt(qmp: QmpClient, status: string): Promise<number> {
  const query = (): Promise<Migration> => qmp.execute('query-migrate') as Promise<Migration>;
  await awaitEvent(`${status} migration`, async () => (await query()).status === status);
  const { ram } = await query();
  return ram.normal + ram.duplicate;
}

async function pagesInPause(qmp: QmpClient): Promise<number> {
  await qmp.execute('migrate', { uri: 'exec:cat >/dev/null' });
  const before = await pagesSentAt(qmp, 'pre-switchover');
  await qmp.execute('migrate-continue', { state: 'pre-switchover' });
  const after = await pagesSentAt(qmp, 'completed');
  await qmp.execute('cont');
  return after - before;
}

async function measure(display: string): Promise<string> {
  const directory = mkdtempSync(join(tmpdir(), 'falcon-display-'));
  const qemu = spawn(
    'qemu-system-x86_64',
    [
      ...['-nodefaults', '-m', '256', '-display', 'none', '-device', display, '-nic', 'user,restrict=on'],
      ...['-kernel', join(guest, 'vmlinuz'), '-initrd', join(guest, 'initrd'), '-append', append],
      ...['-serial', 'stdio', '-qmp', 'unix:qmp,server=on,wait=off'],
    ],
    { cwd: directory, stdio: ['pipe', 'pipe', 'inherit'] },
  );
  const exited = once(qemu, 'exit');
  let serial = '';
  qemu.stdout.on('data', (bytes: Buffer) => (serial += bytes.toString()));
  try {
    await awaitEvent('shell', () => serial.includes('# '));
    qemu.stdin.write('echo $(cd /sys/class/graphics/fb0; cat name virtual_size)\n');
    const frameBuffer = /\w+ \d+,\d+(?=\s)/;
    await awaitEvent('frame buffer', () => frameBuffer.test(serial));
    const qmp = new QmpClient(connect(join(directory, 'qmp')));
    const capabilities = [{ capability: 'pause-before-switchover', state: true }];
    await qmp.execute('migrate-set-capabilities', { capabilities });
    await qmp.execute('migrate-set-parameters', { 'downtime-limit': 1, 'max-bandwidth': 200 << 20 });
    const pages: number[] = [];
    while (pages.length < samples) pages.push(await pagesInPause(qmp));
    qmp.close();
    pages.sort((a, b) => a - b);
    return `${frameBuffer.exec(serial)?.[0]}: ${pages[samples >> 1]} pages (${pages[0]} to ${pages.at(-1)})`;
  } finally {
    qemu.kill();
    await exited;
    rmSync(directory, { recursive: true });
  }
}

for (const display of displays) process.stdout.write(`${await measure(display)}\n`);

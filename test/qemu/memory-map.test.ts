// An emulated vCPU learns late that another thread has changed the memory map, as when Linux sizes a PCI device's BARs.
import t from 'tap';

import { Tiny } from './tiny.js';

const ROUNDS_PAGE = 16;
const WRONG_PAGE = 17;
const CHANGES = 2000;

void t.test('MMIO reaches its device while the memory map changes', async (t) => {
  const tiny = new Tiny(t, { guest: 'mmio-guest.S' });
  const monitor = (line: string) => tiny.qmp.execute('human-monitor-command', { 'command-line': line });
  const map = () => monitor('info mtree -f');
  await tiny.qmp.execute('cont');
  await tiny.rounds(ROUNDS_PAGE);

  // The host bridge's register PAM1 puts RAM at 0xc0000, which renumbers all regions above it.
  await monitor('o/w 0xcf8 0x80000058');
  const mapRam = (on: boolean) => monitor(`o/b 0xcfe ${on ? 0x30 : 0}`);
  const before = await map();
  await mapRam(true);
  t.not(await map(), before, 'the map changes');
  for (let change = 0; change < CHANGES; change++) await mapRam(change % 2 === 1);

  await tiny.rounds(ROUNDS_PAGE);
  t.equal(tiny.counter(WRONG_PAGE), 0, 'no read went astray');
});

/** Sizes, MAC addresses and networks as people type them. */
import t from 'tap';

import {
  isInNetwork,
  parseAddress,
  parseCount,
  parseMac,
  parseMemory,
  parseSize,
} from '../../src/lib/typed-values.js';
import { codeOf } from '../support/error-code.js';

t.test('sizes', async (t) => {
  for (const text of ['2G', '2g', '2GiB', '2gb', '2 GB', ' 2Gi ', '2048M', '2048', '2097152k', '2.0G'])
    t.equal(parseMemory(text), 2048, text);
  t.equal(parseMemory('1.5G'), 1536);
  t.equal(parseSize('.5T', '--size'), 512 * 1024);
  t.equal(parseSize('0.1G', '--size'), 103, 'a fraction of a MiB is rounded up');
  for (const text of ['', '20', 'G', '-1G', '1e3M', '2 G B', '2X', '1.G', '0x10M'])
    t.equal(
      codeOf(() => parseSize(text, '--size')),
      'USAGE',
      JSON.stringify(text),
    );
  t.throws(() => parseMemory('1,5G'), /decimal point/);
  t.equal(
    codeOf(() => parseCount('two', '--cpus')),
    'USAGE',
  );
});

t.test('MAC addresses', async (t) => {
  const forms = [
    '52:54:00:AB:0D:EF',
    '52-54-00-ab-0d-ef',
    '5254.00ab.0def',
    '525400AB0DEF',
    '52:54:0:ab:d:ef',
  ];
  for (const text of forms) t.equal(parseMac(text, '--mac'), '52:54:00:ab:0d:ef', text);
  for (const text of ['52:54:00:ab:0d', '52:54-00:ab:0d:ef', '52:54:00:ab:0d:eg', '00:00:00:00:00:00', ''])
    t.equal(
      codeOf(() => parseMac(text, '--mac')),
      'USAGE',
      text,
    );
  t.throws(() => parseMac('01:00:5e:00:00:01', '--mac'), /unicast/);
});

t.test('addresses', async (t) => {
  for (const mask of ['/16', '/255.255.0.0', ' 255.255.0.0', ' / 16', ' netmask 0xffff0000'])
    t.same(parseAddress(`10.7.1.0${mask}`), { address: '10.7.1.0', prefix: 16 }, mask);
  t.same(parseAddress('192.0.2.9'), { address: '192.0.2.9', prefix: 24 });
  t.throws(() => parseAddress('10.7.1.0/24'), /network address/);
  t.throws(() => parseAddress('10.7.1.127/25'), /broadcast address/);
  for (const mask of ['255.0.255.0', '0.0.0.255', '33', '0', '', '24/8'])
    t.equal(
      codeOf(() => parseAddress(`10.7.1.9/${mask}`)),
      'USAGE',
      mask,
    );
  for (const address of ['10.7.1', '010.7.1.9', 'fd00::1/64', '127.0.0.2/8', '224.0.0.5'])
    t.equal(
      codeOf(() => parseAddress(address)),
      'USAGE',
      address,
    );
  t.ok(isInNetwork('192.0.2.1', parseAddress('192.0.2.100/25')));
  t.notOk(isInNetwork('192.0.2.129', parseAddress('192.0.2.100/25')));
});

/** Signs of life on storage that hosts share. */
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { givesSigns, giveSigns } from '../../src/adapters/host/alive.js';
import { waitUntil } from '../../src/lib/time.js';
import { temporaryDirectory } from '../support/directory.js';

const address = '10.0.0.7';
const failed: unknown[] = [];
const trouble = (error: unknown): void => void failed.push(error);

t.test('a host that writes lives, and one that has stopped in the middle does not', async (t) => {
  const storage = temporaryDirectory(t);
  t.equal(await givesSigns(address, storage), null, 'nothing is expected of it');
  const end = giveSigns({ address, disks: [join(storage, 'disk0.raw')] }, trouble, storage);
  const file = join(storage, '.alive', address);
  t.ok(await waitUntil(() => existsSync(file), { timeoutMs: 60_000, everyMs: 10 }));
  t.equal(await givesSigns(address, storage), true);
  t.equal(await givesSigns('10.0.0.8', storage), null);
  end();
  t.ok(
    await waitUntil(() => !existsSync(file), { timeoutMs: 60_000, everyMs: 10 }),
    'an orderly end leaves none',
  );
  t.same(failed, []);
});

t.test(
  'a host without disks there gives none, and storage that cannot be written is told of once',
  async (t) => {
    const storage = temporaryDirectory(t);
    giveSigns({ address, disks: ['/elsewhere/disk0.raw'] }, trouble, storage)();
    t.notOk(existsSync(join(storage, '.alive')));
    mkdirSync(join(storage, '.alive', address), { recursive: true });
    const end = giveSigns({ address, disks: [join(storage, 'disk0.raw')] }, trouble, storage);
    t.ok(await waitUntil(() => failed.length === 1, { timeoutMs: 60_000, everyMs: 10 }));
    end();
  },
);

/**
 * Clients with TCP connections that share registers, fetch and send much at once, come in fragments, end connections and
 * vanish, while one replica at a time dies, stands still, loses its guest or hands over. Of the cluster's promises all hold
 * then: no connection breaks, no byte is wrong, and what the clients saw is linearizable.
 */
import t from 'tap';

import { contradictions } from '../../cluster/demo/registers.js';
import { Life } from './life.js';
import { modesOf } from './run.js';
import type { WorldOptions } from './world.js';

const modes = (process.env['RELEASE'] ?? 'immediate compared synchronised').split(
  ' ',
) as WorldOptions['release'][];
const mishaps = 6;
const calmMs = 8000;
const answerMs = 8000;

export function testClients(first: number, seeds: number): void {
  const runs = modes.flatMap((release) =>
    Array.from({ length: seeds }, (_, i) => ({ ...modesOf(first + i, release), seed: first + i })),
  );
  for (const { release, backups, seed } of runs) {
    void t.test(`${release}, ${backups} backups, seed ${seed}`, async (t) => {
      const life = new Life(t, seed, release, backups);
      const expectWhole = async (when: string): Promise<void> => {
        t.ok(await life.pass(calmMs, true, life.whole), `all are whole ${when}`);
      };
      await expectWhole('after their start');
      life.open();
      for (let count = 1; count <= mishaps; count++) {
        await life.pass(300);
        // What came before may only begin to show.
        await life.pass(calmMs, true, life.whole);
        await life.mishap();
        await expectWhole(`after mishap ${count}`);
      }
      await life.pass(answerMs, false, () => life.seen.waiting.length === 0);
      t.same(life.seen.waiting, [], 'every client has its answer');
      t.same(life.seen.troubles, [], 'no connection is broken, and no byte wrong');
      const history = life.operations();
      t.same(contradictions(history), [], `${history.length} reads and writes are linearizable`);
      t.ok(history.length > 100);
      t.comment(`${life.seen.connections} connections, ${life.seen.transferred} bytes in large pieces`);
      if (!t.passing()) t.comment(life.trace.slice(-80).join('\n'));
    });
  }
}

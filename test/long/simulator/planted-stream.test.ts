/** Each fault planted in the checkpoint stream is caught by an outside checker, in a drill that passes without it. */
import { writeFileSync } from 'node:fs';

import t from 'tap';

import { NativePlane } from '../../../src/adapters/addon/native-plane.js';
import { InSyncSet } from '../../../src/guest/in-sync.js';
import { messageOf } from '../../../src/lib/errors.js';
import { type Episode, runDrill, scriptedPlan } from '../../sim/drill-run.js';
import { exchange } from '../../sim/exchange.js';
import type { GuestMemoryImage } from '../../sim/guest.js';
import { pagesOf } from '../../sim/host-storage.js';
import { plantInPlane } from '../../sim/plane-faults.js';
import { streamSteps } from '../../sim/stream-steps.js';
import type { SimNode } from '../../sim/world.js';

interface Fault {
  readonly name: string;
  readonly episode: Episode;
  readonly finds: RegExp;
  /** Returns what takes it out again. */
  readonly plant: () => () => void;
}

const seedsMax = 30;

const rollback = /no rollback: \d serves without \d+ of \d+ acknowledged records/;
const partlySent = streamSteps.find(({ name }) => name === 'epoch: partly sent')!;
const released = streamSteps.find(({ name }) => name === 'epoch: released')!;

/** Leaves the backups as a data plane would that applied an epoch before all of it had arrived. */
function tear(applyPart: (backup: SimNode, primary: GuestMemoryImage) => void): () => void {
  return exchange(partlySent, 'reach', (reach) => async (drill) => {
    const backup = await reach(drill);
    for (const node of drill.backups) applyPart(node, drill.judge.server!.guest!.image()!);
    return backup;
  });
}

const faults: readonly Fault[] = [
  {
    name: 'output is released before the acknowledgement',
    episode: { step: released, victim: 'primary' },
    finds: rollback,
    plant: () =>
      exchange(
        NativePlane.prototype,
        'releaseOutput',
        (release) =>
          function (this: NativePlane, view, rule, alone, relied) {
            const acknowledged = relied.map((one) => ({ ...one, covered: Number.MAX_SAFE_INTEGER }));
            release.call(this, view, rule, alone, acknowledged);
          },
      ),
  },
  {
    name: 'half of the memory of an epoch is applied',
    episode: { step: partlySent, victim: 'primary' },
    finds: /a torn checkpoint: .* in memory$/,
    plant: () =>
      tear(({ guest }, { bytes }) => {
        const torn = guest!.image()!.bytes;
        torn.set(bytes.subarray(bytes.length / 2), bytes.length / 2);
        writeFileSync(guest!.ramPath!, torn, { flag: 'r+' });
      }),
  },
  {
    name: 'only the disk pages of an epoch are applied',
    episode: { step: partlySent, victim: 'primary' },
    finds: /a torn checkpoint: .* in disk$/,
    plant: () => tear(({ storage }, { disk }) => storage!.writeImage(pagesOf(disk))),
  },
  {
    name: 'a flush does not wait for the disks of the backups',
    episode: { mishap: 'last disk stays away', deaths: 'none' },
    finds: /without \d+ of \d+ acknowledged records/,
    plant: () => plantInPlane('ignoresFlushes'),
  },
  {
    name: 'the older backup is elected',
    episode: { mishap: 'backup falls behind', deaths: 'none' },
    finds: rollback,
    plant: () => exchange(InSyncSet.prototype, 'membership', () => () => 'in'),
  },
];

/** null: the drill passes. */
function failureOf(seed: number, episode: Episode): Promise<string | null> {
  return runDrill(scriptedPlan(seed, [episode], { backups: 'passive' })).then(() => null, messageOf);
}

for (const { name, episode, finds, plant } of faults) {
  void t.test(name, async (t) => {
    for (let seed = 1; seed <= seedsMax; seed++) {
      const takeOut = plant();
      const failure = await failureOf(seed, episode).finally(takeOut);
      if (failure === null) continue;
      t.match(failure, finds, failure);
      t.equal(await failureOf(seed, episode), null, 'the same drill passes without the fault');
      return;
    }
    t.fail(`no checker catches it in ${seedsMax} seeds`);
  });
}

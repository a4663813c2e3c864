/** Silent corruption of a server's image, while clients write and hosts die. A scrub has to repair it, or to report it. */
import { statSync, utimesSync } from 'node:fs';

import type { Pass } from '../../src/state/scrub-state.js';
import { assert } from '../../src/lib/assert.js';
import { bounds } from '../../src/lib/bounds.js';
import { hasScrub } from '../../src/wire/previous-protocol.js';
import { crash } from './daemon-faults.js';
import type { Drill } from './drill.js';
import { transfer, verdictOf } from './engine.js';
import { pageBytes, pagesAMiB } from './host-storage.js';
import { readAt, writeAt } from './scrubs.js';
import type { SimNode } from './world.js';

export const rotVictims = ['primary', 'backup', 'both'] as const;
export const rotUpsets = ['nothing', 'transfer', 'primary dies', 'backup dies', 'daemons crash'] as const;

export interface RotEpisode {
  /** With `both`, each is damaged in another extent if the guest leaves two alone. */
  readonly victim: (typeof rotVictims)[number];
  /** Whether the guest keeps writing other pages of the damaged extent. */
  readonly isBusy: boolean;
  /** Whether a pass has stored digests before. */
  readonly isKnown: boolean;
  /** What happens during the pass that finds it. */
  readonly upset: (typeof rotUpsets)[number];
  /** Absent: it may also end as a reported difference or loss. */
  readonly mustRepair?: true;
}

const rotten = Buffer.alloc(8, 0x5a);

function lastPass(drill: Drill): Pass | null {
  return drill.judge.server?.scrub?.scrub.state.pass ?? null;
}

/** Restarts the daemons of the previous release, since a scrub needs the present one. */
async function upgrade(drill: Drill): Promise<void> {
  for (const node of drill.alive.filter((one) => drill.world.outdated.has(one))) {
    drill.judge.expectProtection(null);
    drill.judge.expectIncremental(null);
    crash(drill, [node]);
    await drill.recover();
  }
  const hasRisen = (): boolean => hasScrub(drill.judge.server?.engine?.vm.record.protocol ?? 0);
  if (!hasRisen()) await drill.until("the cluster's protocol does not rise", hasRisen);
}

/** `falcon verify --disks`, repeated if the next primary has not received it. */
export async function scrubNow(drill: Drill): Promise<Pass> {
  await upgrade(drill);
  for (let tries = 0; ; tries++) {
    assert(tries < 5, 'no scrub completes');
    const primary = await drill.primary();
    const others = drill.hosts.filter((node) => node !== primary).map(({ id }) => id);
    const number = primary.scrub!.scrub.request(others);
    const isOver = (): boolean => {
      const pass = lastPass(drill);
      return drill.judge.server !== null && (pass?.number !== number || pass.endedAt !== null);
    };
    assert(await drill.pass(4 * drill.patienceMs, isOver), 'the scrub does not end');
    if (lastPass(drill)?.number === number) return lastPass(drill)!;
  }
}

export async function scrubSound(drill: Drill): Promise<void> {
  const { differences, lost } = await scrubNow(drill);
  assert(differences.length + lost.pages === 0, 'a scrub reports damage on sound disks');
}

/** As the medium does it, so the file's time stays. */
export function overwrite({ storage }: SimNode, at: number, bytes: Uint8Array): void {
  const { atimeMs, mtimeMs } = statSync(storage!.imagePath);
  writeAt(storage!.imagePath, at, bytes);
  utimesSync(storage!.imagePath, atimeMs / 1000, mtimeMs / 1000);
}

async function strike(drill: Drill, upset: RotEpisode['upset']): Promise<void> {
  const { random } = drill;
  if (upset === 'nothing') return;
  await drill.pass(random.below(200));
  const primary = await drill.primary();
  if (upset === 'transfer') return void (await drill.answer('transfer-leader', transfer(primary, null)));
  if (upset === 'daemons crash') crash(drill, drill.alive);
  else if (drill.tolerated > 0)
    drill.killSilently(upset === 'primary dies' ? primary : random.pick(drill.backups));
  if (upset !== 'daemons crash') await drill.served();
  drill.startAll();
  await drill.served();
}

export async function rot(
  drill: Drill,
  { victim, isBusy, isKnown, upset, mustRepair }: RotEpisode,
): Promise<void> {
  const { world, random } = drill;
  await upgrade(drill);
  if (isKnown) await scrubSound(drill);
  const primary = await drill.primary();
  const victims = {
    primary: [primary],
    backup: [random.pick(drill.backups)],
    both: [primary, drill.backups[0]!],
  }[victim];
  // No guest writes the first MiB, or beyond the second page of another.
  const places = victims.map(
    (_node, at) => (((isBusy ? 1 : 0) + at) * pagesAMiB + 2 + random.below(90)) * pageBytes,
  );
  const right = places.map((at) => readAt(primary.storage!.imagePath, at, rotten.length));
  world.hasRot = true;
  for (const [index, node] of victims.entries()) overwrite(node, places[index]!, rotten);
  const isRotten = ({ storage }: SimNode): boolean =>
    places.some((at) => readAt(storage!.imagePath, at, rotten.length).equals(rotten));

  // A month later, the next pass begins by itself.
  const before = lastPass(drill)?.number ?? 0;
  world.skippedMs += bounds.scrubEveryMs;
  await drill.until('no scrub begins', () => (lastPass(drill)?.number ?? 0) > before);
  await strike(drill, upset);
  const hasEnded = (): boolean => lastPass(drill)?.endedAt != null && lastPass(drill)!.number > before;
  // With a resync for each response, no read is undisturbed, and a suspect takes all `scrubReadsMax` reads.
  const resyncsAlways = world.options.release === 'synchronised' && world.options.backups === 'active';
  const pausesClients = resyncsAlways && !(await drill.pass(drill.patienceMs, hasEnded));
  if (pausesClients) drill.ledger.quiet = true;
  assert(await drill.pass(8 * drill.patienceMs, hasEnded), 'the scrub does not end');
  if (pausesClients) drill.ledger.resume();

  const { lost } = lastPass(drill)!;
  const left = drill.hosts.filter(isRotten);
  const differs = verdictOf(drill.judge.server!)?.disksDiffer !== undefined;
  assert(mustRepair !== true || (left.length === 0 && !differs), 'the damage is not repaired');
  assert(left.length > 0 || (!differs && lost.pages === 0), 'sound disks are reported as damaged');
  // A resync may have spread it, and only a stored digest of an unwritten extent shows that.
  const isEverywhere = (at: number): boolean =>
    drill.hosts.every(({ storage }) => readAt(storage!.imagePath, at, rotten.length).equals(rotten));
  for (const [index, at] of places.entries()) {
    const isLeft = left.some(({ storage }) => readAt(storage!.imagePath, at, rotten.length).equals(rotten));
    assert(!isLeft || differs || isEverywhere(at), 'the disks differ, and the VM counts as protected');
    for (const node of drill.hosts) overwrite(node, at, right[index]!);
  }
  // The first may find that the restored data is not what the last pass has stored.
  if (left.length > 0) await scrubNow(drill);
  await scrubSound(drill);
  world.hasRot = false;
}

/**
 * `falcon revert` in a drill, with the product's update of the disks. Whatever strikes it, each boot must be from a whole image
 * that is the old one or the point's. The ordinary checkers compare the whole disks after each resync.
 */
import { readFileSync } from 'node:fs';

import { DiskUpdate, readDisk, settleDisks } from '../../src/adapters/disks/disk-update.js';
import { differingPieces } from '../../src/adapters/archive/page-delta.js';
import { changesSince, type DiskHistory, extentsBetween } from '../../src/guest/disk-changes.js';
import { assert } from '../../src/lib/assert.js';
import { mebibyte } from '../../src/lib/disks.js';
import { FalconError, messageOf } from '../../src/lib/errors.js';
import { Work } from '../../src/operations/archive/work.js';
import { PointUpdate, type Source, type Target } from '../../src/operations/revert/point-update.js';
import { PowerFailure } from '../support/power-failure.js';
import type { Drill } from './drill.js';
import * as engine from './engine.js';
import { exchange } from './exchange.js';
import { SimGuest } from './guest.js';
import { untilOff } from './operations.js';
import type { SimNode } from './world.js';

export interface Point {
  readonly image: Buffer;
  readonly history: DiskHistory;
}

/**
 * `command`: it dies before its call number `step` to a host. `host`, `all hosts`: the power fails at that change of a file.
 * `daemon`, `shutdown`: one daemon, or every host, dies that many ms after the order to shut down. `boot`: every host dies that
 * many ms after the replicas were started again.
 */
export interface Fault {
  readonly kind: 'command' | 'host' | 'all hosts' | 'daemon' | 'shutdown' | 'boot';
  readonly step: number;
}

export interface Outcome {
  readonly disks: 'old' | 'new';
  /** false: the revert had fewer steps. */
  readonly struck: boolean;
  readonly undo: Point;
}

const diskNames = ['disk0'];

const imageOf = ({ storage }: SimNode): Buffer => readFileSync(storage!.imagePath);

/** Of the running VM, in the steps of `falcon backup`. */
export async function takePoint(drill: Drill): Promise<Point> {
  const primary = await drill.primary();
  const { marks } = primary.engine!.vm.admin;
  const lineage = await drill.answer('disk-mark', marks.mark(true));
  await drill.served();
  const image = imageOf(primary);
  await drill.served();
  return {
    image,
    history: changesSince(null, lineage, await drill.answer('disk-history', marks.history(0))).history,
  };
}

/** An increment on `base` must exist, and must lead to the image of `next`. */
export function checkIncrement(base: Point, next: Point): void {
  const [extents] = extentsBetween(base.history, next.history, next.history.sizes) ?? [];
  assert(extents !== undefined, 'the next backup is incremental');
  const built = Buffer.from(base.image);
  for (const [first, count] of extents)
    next.image.copy(built, first * mebibyte, first * mebibyte, (first + count) * mebibyte);
  assert(built.equals(next.image), 'an increment holds all that has changed');
  assert(extents[0]?.[0] !== 0, 'an increment leaves the installed data unread');
}

function sourceOf({ image, history }: Point): Source {
  return {
    history,
    names: diskNames,
    sizes: history.sizes,
    layout: { disks: [] },
    at: 0,
    variables: null,
    async *read(_disk, ranges, present) {
      for (const range of ranges)
        yield* differingPieces(
          range.start,
          image.subarray(range.start, range.start + range.length),
          await present!(range),
        );
    },
  };
}

/** Stands in for a host's session. `isCommandDead` is asked before each call. */
async function targetOf(node: SimNode, isCommandDead: () => boolean, updates: DiskUpdate[]): Promise<Target> {
  const { directory, places } = node.storage!;
  const [name, settled] = [String(node.id), await settleDisks(directory, places)];
  let update: DiskUpdate;
  const methods: Record<string, (...args: never[]) => unknown> = {
    read: (_disk: string, offset: number, length: number) => readDisk(places[0]!, offset, length),
    begin: async () => updates.push((update = await DiskUpdate.begin(directory, places, settled))),
    write: (...args: Parameters<DiskUpdate['write']>) => update.write(...args),
    commit: (...args: Parameters<DiskUpdate['commit']>) => update.commit(...args),
  };
  const call = async (method: string, ...args: never[]): Promise<unknown> => {
    if (isCommandDead()) throw new FalconError('INTERRUPTED', 'the command has died');
    try {
      return await methods[method]!(...args);
    } catch (error) {
      throw new FalconError('HOST_UNREACHABLE', messageOf(error), { node: name });
    }
  };
  return {
    name,
    link: { call } as Target['link'],
    held: { ...settled, origin: {}, names: diskNames, hasDevices: false },
  };
}

/** Returns whether the fault has struck. All replicas are stopped afterwards. */
async function shutDown(drill: Drill, fault: Fault | null): Promise<boolean> {
  drill.world.onOrder(null);
  await drill.answer('power', engine.power(await drill.primary(), 'down', 30));
  if (fault?.kind === 'shutdown' || fault?.kind === 'daemon') {
    await drill.pass(fault.step);
    for (const node of fault.kind === 'shutdown' ? drill.alive : [drill.random.pick(drill.hosts)]) {
      drill.fault();
      drill.world.kill(node, fault.kind === 'shutdown');
    }
  } else await untilOff(drill);
  await drill.stop(...drill.alive);
  return fault?.kind === 'shutdown' || fault?.kind === 'daemon';
}

/** Returns the present state, and whether the fault has struck. */
async function updateDisks(
  drill: Drill,
  [newest, ...others]: readonly SimNode[],
  point: Point,
  fault: Fault | null,
): Promise<{ undo: Point; struck: boolean }> {
  const updates: DiskUpdate[] = [];
  let calls = 0;
  const isCommandDead = (): boolean => fault?.kind === 'command' && calls++ >= fault.step;
  const targets: Target[] = [];
  for (const node of [newest!, ...others]) targets.push(await targetOf(node, isCommandDead, updates));
  const undo = { image: imageOf(newest!), history: targets[0]!.held.history! };
  const folderOf = (path: string): string | undefined =>
    drill.world.seated
      .map(({ storage }) => storage!.directory)
      .find((folder) => `${path}/`.startsWith(`${folder}/`));
  const power = new PowerFailure(
    fault?.kind === 'host' || fault?.kind === 'all hosts' ? fault.step : Infinity,
    (path, struckAt) => fault?.kind === 'all hosts' || folderOf(path) === folderOf(struckAt),
  );
  await power.during(drill.random, async () => {
    const update = new PointUpdate(sourceOf(point), drill.random.uint32());
    const consistent = targets.filter(({ held }) => held.history !== null);
    await update
      .stage(consistent, new Work(() => undefined))
      .catch((error: unknown) => assert(isCommandDead(), messageOf(error)));
    await update.commit(consistent[0]!, consistent.slice(1)).catch(() => undefined);
    const isHit = power.struckAt !== null || fault?.kind === 'command';
    assert(isHit || update.failures.size === 0, [...update.failures.values()].join());
    await Promise.allSettled(updates.map((one) => new Promise((resolve) => resolve(one.close()))));
  });
  return { undo, struck: power.struckAt !== null || (fault?.kind === 'command' && calls > fault.step) };
}

/** Until the VM is protected again. */
export async function revert(drill: Drill, point: Point, fault: Fault | null = null): Promise<Outcome> {
  const { judge, random, world } = drill;
  const newest = await drill.primary();
  const hosts = [newest, ...drill.backups];
  judge.expectProtection(null);
  judge.expectIncremental(fault === null ? 'a revert' : null);
  judge.allowBoot();
  const wasStruck = await shutDown(drill, fault);
  // A backup may lack writes that no client has seen.
  const old = new Map<SimNode, Buffer>();
  for (const node of hosts) {
    await settleDisks(node.storage!.directory, node.storage!.places);
    old.set(node, imageOf(node));
  }
  const { undo, struck } = await updateDisks(drill, hosts, point, fault);
  let disks: Outcome['disks'] | null = null;
  let mixed: SimNode | null = null;
  const takeOut = exchange(
    SimGuest.prototype,
    'start',
    (start) =>
      function (this: SimGuest, ...args) {
        const node = hosts.find(({ guest }) => guest === this)!;
        const image = imageOf(node);
        // After a crash of the first boot, the disks may have that guest's writes.
        if (image.equals(point.image)) disks = 'new';
        else if (image.equals(old.get(node)!)) disks = 'old';
        else if (disks === null) mixed = node;
        if (disks === 'new') judge.operatorChose(node);
        return start.apply(this, args);
      },
  );
  try {
    for (let isFirst = true; drill.alive.length < world.seated.length; isFirst = false) {
      // A host that returns late lets the others boot without it.
      if (fault !== null && !isFirst) await drill.pass(random.pick([0, 0, 20, 700]));
      drill.start(random.pick(world.seated.filter(({ alive }) => !alive)));
    }
    if (fault?.kind === 'boot') {
      await drill.pass(fault.step);
      for (const node of drill.alive) drill.killSilently(node);
      drill.startAll();
    }
    await drill.until('the VM does not boot', () => disks !== null || mixed !== null);
    assert(mixed === null, 'a revert is atomic: the VM boots from a mix of the old disks and the new');
    await drill.recover();
  } finally {
    takeOut();
  }
  return { disks: disks!, struck: struck || wasStruck || fault?.kind === 'boot', undo };
}

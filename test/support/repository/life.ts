/**
 * Years of a small repository, from one seed. Backups and an operator's commands meet kills, full targets, clock jumps, and files
 * that are missing, cut, changed or foreign. The checks after each step are in `step` and `backUp`.
 */
import assert from 'node:assert/strict';
import {
  existsSync,
  lstatSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';

import { Random } from '../../../src/lib/random.js';
import type { Point } from '../../../src/operations/archive/catalog.js';
import { removePoints, verifyPoints } from '../../../src/operations/archive/point-commands.js';
import { chainOf, nameAt } from '../../../src/operations/archive/points.js';
import type { Retention } from '../../../src/operations/archive/retention.js';
import { type Faults, roomUsed, withFaults } from './faulty-files.js';
import { day, hour, quiet, start } from './model-vm.js';
import { clusterBytes, clusters, type SmallVm } from './small-vm.js';

export const events = [
  'killed',
  'full',
  'jump',
  'away',
  'lost',
  'cut',
  'flip',
  'foreign',
  'prune',
  'remove',
] as const;
type Event = (typeof events)[number];

/** For a full point, with its metadata. */
const enoughRoom = 3 * clusters * clusterBytes;

const isGood = ({ problem }: Point): boolean => problem === null;

export class Life {
  readonly seen = new Set<Event>();
  private readonly vm: SmallVm;
  private readonly random: Random;
  private readonly foreign = new Set<string>();
  /** The true time of each of the VM's states. */
  private readonly madeAt: number[] = [];
  private points: readonly Point[] = [];
  private id: string | null = null;
  private now = start;
  private clockErrorMs = 0;
  private everyMs = day;
  private retention: Retention | null = { keepDaily: 3, keepWeekly: 2 };
  private capacity = Infinity;

  constructor(vm: SmallVm, seed: number) {
    this.vm = vm;
    this.random = new Random(seed);
  }

  async run(years: number): Promise<void> {
    await this.backUp({});
    this.points = this.vm.points;
    this.id = this.points[0]!.manifest!.repository!;
    while (this.now < start + years * 365 * day) {
      this.changeCircumstances();
      if (this.random.chance(0.1)) await this.damage();
      await this.step();
    }
  }

  private happens(event: Event, chance: number): boolean {
    const does = this.random.chance(chance);
    if (does) this.seen.add(event);
    return does;
  }

  private changeCircumstances(): void {
    const { random, vm } = this;
    if (random.chance(0.1)) this.everyMs = random.pick([hour, 7 * hour, day, 3 * day, 7 * day]);
    if (random.chance(this.retention === null ? 0.3 : 0.05))
      this.retention = random.chance(0.3)
        ? null
        : { keepDaily: random.below(4), keepWeekly: random.below(4) };
    if (random.chance(0.2)) this.capacity = Infinity;
    if (random.chance(0.05))
      this.capacity = roomUsed(vm.repository) + random.pick([0, random.below(2 * enoughRoom)]);
    if (this.happens('jump', this.clockErrorMs === 0 ? 0.03 : 0.4))
      this.clockErrorMs =
        this.clockErrorMs === 0 ? random.pick([-1, 1]) * (2400 + random.below(9000)) * hour : 0;
    if (this.happens('foreign', 0.02)) this.addForeign();
    this.now += this.everyMs;
    for (let count = random.below(3); count > 0; count--)
      vm.write(random.below(2), random.below(clusters), 1 + random.below(8), random.chance(0.2));
  }

  private addForeign(): void {
    const [old, unused] = [
      this.points.at(-1)?.name ?? 'none',
      nameAt(this.now - 1000 * (1 + this.random.below(999))),
    ];
    const name = this.random.pick([
      `${old}.gz`,
      `${old}.1.bak`,
      `${old}.20260101`,
      unused,
      `${unused}.1`,
      '.falcon-partial-x',
    ]);
    const path = join(this.vm.repository, name);
    if (existsSync(path)) return;
    writeFileSync(path, 'foreign');
    this.foreign.add(path);
  }

  private pickFile(): string {
    const paths = readdirSync(this.vm.repository)
      .sort()
      .map((name) => join(this.vm.repository, name));
    const own = paths.filter((path) => lstatSync(path).isFile() && !this.foreign.has(path));
    // Nothing else tells that a directory without points is a repository, or that an image has failed its verification.
    return this.random.pick(
      own.filter(
        (path) => !path.endsWith('.damaged') && (this.points.some(isGood) || !path.endsWith('.json')),
      ),
    );
  }

  private async damage(): Promise<void> {
    const path = this.pickFile();
    const bytes = readFileSync(path);
    const kind = this.random.pick(
      bytes.length === 0 ? (['lost'] as const) : (['lost', 'cut', 'flip'] as const),
    );
    this.seen.add(kind);
    if (kind === 'lost') rmSync(path);
    else if (kind === 'cut') truncateSync(path, this.random.below(bytes.length));
    else {
      bytes[this.random.below(bytes.length)]! ^= 1 << this.random.below(8);
      writeFileSync(path, bytes);
      await verifyPoints(this.vm.repository, {}, quiet);
    }
    this.points = this.vm.points;
  }

  private async step(): Promise<void> {
    const { vm, random } = this;
    const before = this.points.filter(isGood);
    const away = this.happens('away', 0.08) ? this.pickFile() : null;
    if (away !== null) renameSync(away, `${away}.away`);
    const faults = {
      capacity: this.capacity,
      steps: random.chance(0.25) ? random.below(random.pick([15, 60, 200])) : Infinity,
    };
    const named =
      this.points.length > 2 && away === null && this.happens('remove', 0.08) ? this.pickForRemoval() : null;
    if (named !== null || this.happens('prune', 0.06)) await this.remove(named, faults);
    else await this.backUp(faults);
    if (away !== null) renameSync(`${away}.away`, away);

    this.points = vm.points;
    vm.check(this.points);
    for (const path of this.foreign) assert.equal(readFileSync(path, 'utf8'), 'foreign');
    for (const { name, file, manifest } of before) {
      const after = this.points.find((point) => point.name === name);
      const isYoung = this.now - this.madeAt[Number(manifest!.kernelAppend)]! < 23 * hour;
      const mayGo = name === named?.name || (this.retention !== null && !isYoung);
      // The image of a point that has expired meanwhile comes back alone.
      if (after === undefined || (after.manifest === null && file === away))
        assert.ok(mayGo, `${name} was removed`);
      else assert.equal(after.problem, null);
    }
    assert.ok(before.length === 0 || this.points.some(isGood), 'the last good point was removed');
    const sample = this.points.findLast(isGood);
    for (const disk of sample?.disks ?? []) chainOf(sample!.file, disk);
  }

  private pickForRemoval(): Point {
    const point = this.points.find(({ manifest }) => manifest === null) ?? this.random.pick(this.points);
    this.foreign.delete(point.file);
    return point;
  }

  private async remove(named: Point | null, faults: Faults): Promise<void> {
    const { repository } = this.vm;
    const which = named === null ? { retention: this.retention } : { names: [named.name], force: false };
    const { killed, result } = await withFaults(repository, faults, () =>
      removePoints(repository, { which, dryRun: false }, quiet),
    );
    if (killed) this.seen.add('killed');
    else if (result instanceof Error)
      assert.match(result.message, /no point that can be restored would be left/);
    else assert.ok(!this.vm.points.some(({ name }) => result.some((removed) => removed.name === name)));
  }

  private async backUp(faults: Faults): Promise<void> {
    const { vm, random, retention, capacity } = this;
    const order = { retention, id: random.chance(0.1) ? this.id : null, full: random.chance(0.02) };
    const { killed, result } = await withFaults(vm.repository, faults, () =>
      vm.backUp(this.now + this.clockErrorMs, order),
    );
    while (this.madeAt.length < vm.states.length) this.madeAt.push(this.now);
    if (killed) return void this.seen.add('killed');
    if (result instanceof Error) {
      if (capacity - roomUsed(vm.repository) >= enoughRoom || !result.message.includes('no space left'))
        throw result;
      return void this.seen.add('full');
    }
    const newest = vm.points.findLast(({ manifest }) => manifest !== null)!;
    assert.deepEqual([newest.file, newest.problem], [result.files[0], null]);
    assert.doesNotMatch(vm.warnings.join(), /pruning has failed: (?!killed|.*cannot be created)/);
    vm.warnings.length = 0;
  }
}

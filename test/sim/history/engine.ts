/** What the engines of a site do to its files in one view: merge the records, boot, resync, write, and change the disks. */
import { writeFileSync } from 'node:fs';

import { DiskNoteFile, readNote } from '../../../src/adapters/disks/disk-files.js';
import { settleDisks } from '../../../src/adapters/disks/disk-update.js';
import { loadConfig, writeConfig } from '../../../src/api/directory/cluster.js';
import { storeLayout, withLayout } from '../../../src/api/directory/disk-layout.js';
import { refuseStandbyStart } from '../../../src/api/directory/standby.js';
import { storedRecord } from '../../../src/api/directory/stored-record.js';
import { qemuVmOf, shapeOf, type ShapeSpec, withShape } from '../../../src/api/directory/vm-shape.js';
import {
  type DiskHistory,
  historyOfDisks,
  resizedHistory,
  unknownHistory,
} from '../../../src/guest/disk-changes.js';
import { DiskGenerations } from '../../../src/guest/generations.js';
import { type ClusterRecord, emptyRecord, mergeRecords } from '../../../src/guest/record.js';
import { orderOf, pendingShape, type Shape } from '../../../src/guest/shape.js';
import { assert } from '../../../src/lib/assert.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { newBranchId } from '../../../src/operations/revert/point-update.js';
import { nodeFile } from '../../../src/state/node-files.js';
import type { Disks } from './model.js';
import type { Host, Site } from './site.js';

export class Engine {
  readonly site: Site;
  readonly members: readonly Host[];
  readonly primary: Host;
  record: ClusterRecord = emptyRecord;
  private images: Disks = {};
  private history: DiskHistory = unknownHistory([]);

  /** The member that the notes name leads. If that is away, the other server does: the steps see to it that it is in sync. */
  constructor(site: Site) {
    this.site = site;
    site.view++;
    this.members = site.hosts.filter(({ isUp }) => isUp);
    for (const { nodeDirectory } of this.members) refuseStandbyStart(nodeDirectory);
    const [last] = this.members
      .flatMap(({ nodeDirectory }) => readNote(nodeDirectory) ?? [])
      .sort((a, b) => b.servedView - a.servedView || b.count - a.count);
    const server = site.hosts[last?.server ?? 0]!;
    this.primary = server.isUp ? server : this.members[0]!;
    this.commit(this.members.map(({ nodeDirectory }) => storedRecord(nodeDirectory)).reduce(mergeRecords));
  }

  commit(part: Partial<ClusterRecord>): void {
    const record = (this.record = mergeRecords(this.record, { ...emptyRecord, ...part }));
    for (const { directory, nodeDirectory, name } of this.members) {
      storeLayout(directory, name, record);
      writeFileSync(nodeFile(nodeDirectory, 'record'), JSON.stringify(record));
    }
    const { directory } = this.site;
    writeConfig(directory, withLayout({ directory, config: loadConfig(directory) }, record));
  }

  async boot(): Promise<void> {
    const { nodeDirectory, disks, place } = this.primary;
    const { history } = await settleDisks(nodeDirectory, disks);
    assert(history !== null || this.site.view === 2, 'the disks that boot are consistent');
    this.history = history ?? unknownHistory(disks.map(({ bytes }) => bytes / mebibyte));
    this.images = this.primary.images;
    const pending = pendingShape(this.record.shape, shapeOf(place.config).id);
    if (pending !== null) this.orderShape(pending, null);
    await this.checkpoint();
  }

  async write(disk: string, offset: number, data: Buffer): Promise<void> {
    data.copy(this.images[disk]!, offset);
    const before = this.history.sizes.slice(0, Object.keys(this.images).indexOf(disk));
    await this.checkpoint(before.reduce((sum, size) => sum + size, Math.floor(offset / mebibyte)));
  }

  async grow(name: string): Promise<void> {
    this.commit({ disks: [{ name, sizeMiB: this.images[name]!.length / mebibyte + 1 }] });
    await this.checkpoint();
  }

  /** Adds the disk `name`, or removes it. `isPending`: at the next boot. */
  async toggle(name: string, isPending: boolean): Promise<void> {
    const { place } = this.primary;
    const [present, { disks, removedDisks = [] }] = [shapeOf(place.config), qemuVmOf(place.config)];
    const change =
      name in this.images
        ? { disks: disks.filter((one) => one.name !== name), removedDisks: [...removedDisks, name] }
        : { disks: [...disks, { name, sizeMiB: 1 }] };
    const spec = JSON.stringify({ ...(JSON.parse(present.spec) as ShapeSpec), ...change });
    const next = shapeOf(withShape(place, { id: '', spec }));
    this.orderShape(isPending ? present : next, isPending ? next : null);
    await this.checkpoint();
  }

  private orderShape(current: Shape, next: Shape | null): void {
    const { shape } = this.record;
    const order = { view: this.site.view, count: (shape?.count ?? 0) + 1 };
    const present = { ...orderOf(shape, shapeOf(this.primary.place.config), null), ...order };
    this.commit({ shape: { ...orderOf(present, current, next), ...order } });
  }

  /** All members get the primary's disks as a new generation, and seal them as a clean stop does. */
  private async checkpoint(writtenExtent?: number): Promise<void> {
    const { primary, images, site } = this;
    const sizes = primary.disks.map(({ bytes }) => bytes / mebibyte);
    const origins = primary.disks.map(({ name }) => Object.keys(images).indexOf(name));
    const generations = new DiskGenerations(sizes);
    generations.adopt(resizedHistory(historyOfDisks(this.history, origins, sizes), sizes));
    if (writtenExtent !== undefined) generations.written([[writtenExtent, 1]]);
    generations.advance(newBranchId());
    this.history = generations.export(0);
    this.images = Object.fromEntries(
      primary.disks.map(({ name, bytes }) => [name, Buffer.concat([images[name] ?? Buffer.of()], bytes)]),
    );
    const served = { servedView: site.view, server: site.hosts.indexOf(primary), count: 0, chosen: false };
    for (const { nodeDirectory, disks, isServer } of this.members) {
      const isEqual = disks.every(({ name, bytes }) => bytes === this.images[name]?.length);
      assert(isEqual, 'all servers have disks of the same sizes');
      const notes = new DiskNoteFile(nodeDirectory, disks);
      for (const { name, path } of disks) writeFileSync(path, this.images[name]!);
      await notes.write({ ...notes.note, ...served, ...(isServer && { content: 'whole' }) });
      if (isServer) await notes.seal(this.history);
    }
  }
}

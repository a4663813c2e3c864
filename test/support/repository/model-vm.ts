/** A VM whose disks are buffers. It sends real backup streams, and remembers what each one held. */
import type { Writable } from 'node:stream';

import { BackupSender } from '../../../src/adapters/archive/archive-stream.js';
import type { ChunkDigests } from '../../../src/adapters/archive/delta-reference.js';
import { qcow2Writer } from '../../../src/adapters/archive/image-writer.js';
import { unknownHistory } from '../../../src/guest/disk-changes.js';
import { pump } from '../../../src/operations/archive/archive-store.js';
import { Catalog, type Point } from '../../../src/operations/archive/catalog.js';
import { openTarget } from '../../../src/operations/archive/repository-link.js';
import {
  addPoint,
  type Base,
  openRepository,
  type Received,
  type RepositoryOrder,
} from '../../../src/operations/archive/repository.js';
import { Work } from '../../../src/operations/archive/work.js';
import { mebibyte } from '../../../src/lib/disks.js';

export const quiet = { out: (): void => undefined, say: (): void => undefined };
export const order: RepositoryOrder = { cluster: 'shop-0a1b2c3d', id: null, full: false, retention: null };
export const [hour, day] = [3_600_000, 86_400_000];
/** A Monday. */
export const start = Date.parse('2026-03-02T01:00:00Z');

export class ModelVm {
  readonly repository: string;
  /** Their beginnings: the rest of the last MiB is zeros. */
  readonly disks: Buffer[];
  /** Of each backup. A point has the index as its kernel's command line, and in its disk history. */
  readonly states: Buffer[][] = [];
  readonly warnings: string[] = [];
  /** The unit in which changes are tracked. */
  markBytes = mebibyte;
  openImage = qcow2Writer;
  cluster = order.cluster;
  /** Further fields of its description's `vm`. */
  machine: object = {};
  /** Where its repository is; it sends deltas there. null: this machine. */
  ssh: string | null = null;

  constructor(repository: string, disks: Buffer[]) {
    this.repository = repository;
    this.disks = disks;
  }

  get points(): readonly Point[] {
    return new Catalog(this.repository).listed;
  }

  disksOf({ manifest }: Point): Buffer[] {
    return this.states[Number(manifest!.kernelAppend)]!;
  }

  backUp(at: number, more: Partial<RepositoryOrder> = {}): Promise<Received> {
    const warn = (line: string): void => void this.warnings.push(line);
    const context = { work: new Work(() => undefined), warn, openImage: this.openImage };
    const { ssh, repository: directory } = this;
    const own = { ...order, cluster: this.cluster, ...more };
    return addPoint(
      () =>
        ssh === null ? openRepository(directory, own, context) : openTarget({ ssh, directory }, own, context),
      ({ base, digests, receive }) =>
        pump(
          (sink) => this.send(sink, base, at, ssh === null ? undefined : digests?.[Symbol.asyncIterator]()),
          receive,
        ),
      warn,
    );
  }

  async send(
    sink: Writable,
    base: Base | null,
    at: number,
    digests?: AsyncIterator<ChunkDigests>,
  ): Promise<void> {
    const { disks, markBytes } = this;
    const state = this.states.push(disks.map((disk) => Buffer.from(disk))) - 1;
    const sizes = disks.map(({ length }) => Math.ceil(length / mebibyte));
    const history = JSON.stringify({ ...unknownHistory(sizes), since: state });
    const attachments = [base === null ? 'kernel' : '', `initrd ${state}`, history].map((text) =>
      Buffer.from(text),
    );
    const sender = new BackupSender(sink, digests);
    await sender.begin({
      description: {
        ...{ cluster: this.cluster, node: 'h1', createdAt: new Date(at).toISOString(), nodes: 3 },
        ...{ kernelAppend: `${state}`, durability: 'disk', output: { release: 'compared' } },
        vm: {
          kind: 'qemu',
          disks: sizes.map((sizeMiB, index) => ({ name: `disk${index}`, sizeMiB })),
          ...this.machine,
        },
      },
      sizes: [...sizes.map((size) => size * mebibyte), ...attachments.map(({ length }) => length)],
      incremental: base !== null,
      kept: base === null ? [] : [disks.length],
    });
    for (const [index, disk] of disks.entries()) {
      const before = base && this.states[base.history.since]![index]!;
      for (let start = 0; start < disk.length; start += markBytes) {
        const bytes = disk.subarray(start, start + markBytes);
        if (before?.subarray(start, start + markBytes).equals(bytes) !== true)
          await sender.put(index, bytes, start);
      }
    }
    for (const [index, bytes] of attachments.entries()) await sender.put(disks.length + index, bytes);
    await sender.end();
  }
}

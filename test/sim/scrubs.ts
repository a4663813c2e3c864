/** A simulated server's scrub: the real one, with the world's time, and files that are read synchronously. */
import { hash } from 'node:crypto';
import { closeSync, constants, openSync, readSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';

import { Scrub } from '../../src/daemon/scrub/scrub.js';
import type { ScrubPorts } from '../../src/daemon/scrub/ports.js';
import { mebibyte } from '../../src/lib/disks.js';
import { readText } from '../../src/lib/forced-file.js';
import { digestBytes, type ScrubFiles } from '../../src/ports/scrub-files.js';
import { pageBytes, pagesAMiB } from './host-storage.js';
import { timeScale } from './settings.js';
import type { SimNode, World } from './world.js';

const nsPerMs = 1e6;
const zeros = Buffer.alloc(pageBytes);

function withFile<T>(path: string, work: (fd: number) => T): T {
  const fd = openSync(path, constants.O_RDWR | constants.O_CREAT);
  try {
    return work(fd);
  } finally {
    closeSync(fd);
  }
}

export function readAt(path: string, at: number, bytes: number): Buffer {
  const found = Buffer.alloc(bytes);
  withFile(path, (fd) => readSync(fd, found, 0, bytes, at));
  return found;
}

export function writeAt(path: string, at: number, bytes: Uint8Array): void {
  withFile(path, (fd) => writeSync(fd, bytes, 0, bytes.length, at));
}

function digestsOf(extent: Buffer): Buffer {
  const pages = Array.from({ length: pagesAMiB }, (_unused, at) =>
    extent.subarray(at * pageBytes, (at + 1) * pageBytes),
  );
  return Buffer.concat(
    pages.map((page) => (page.equals(zeros) ? zeros.subarray(0, digestBytes) : hash('md5', page, 'buffer'))),
  );
}

export class SimScrub {
  readonly scrub: Scrub;
  private readonly now: () => number;
  private timers: { readonly at: number; readonly resolve: () => void }[] = [];

  constructor(world: World, node: SimNode, { engine, plane }: Pick<ScrubPorts, 'engine' | 'plane'>) {
    this.now = () => world.localNs(node) / nsPerMs;
    this.scrub = new Scrub({
      ...{ self: node.id, engine, plane, now: this.now, files: this.files(node), nameOf: String },
      disks: () => node.guest?.disks ?? [],
      date: () => Math.floor(world.nowNs / nsPerMs) + world.skippedMs,
      sleep: (ms) => this.sleep(ms / timeScale),
      report: ({ detail, reason }) => world.log(`${node.id} ${detail}: ${reason}`),
      warn: (text) => world.log(`${node.id} ${text}`),
    });
    // Not before the engine has started.
    void this.sleep(0).then(() => this.scrub.run());
  }

  step(): void {
    while (this.timers[0] !== undefined && this.timers[0].at <= this.now()) this.timers.shift()!.resolve();
  }

  private sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.timers = [...this.timers, { at: this.now() + ms, resolve }].sort((a, b) => a.at - b.at);
    });
  }

  private files({ storage }: SimNode): ScrubFiles {
    const state = join(storage!.directory, 'scrub.json');
    return {
      open: ({ path }) =>
        Promise.resolve({
          digest: async (extent) => {
            await this.sleep(1);
            return { pages: digestsOf(readAt(path, extent * mebibyte, mebibyte)), holes: 0 };
          },
          [Symbol.asyncDispose]: () => Promise.resolve(),
        }),
      readDigests: ({ beside }, at, bytes) => Promise.resolve(readAt(`${beside}.digests`, at, bytes)),
      writeDigests: ({ beside }, at, bytes) => Promise.resolve(writeAt(`${beside}.digests`, at, bytes)),
      readState: () => readText(state),
      writeState: (text) => Promise.resolve(writeFileSync(state, text)),
    };
  }
}

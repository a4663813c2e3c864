/** One fake host: its cluster directory is real, and its daemon, guest and disk images are values. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { parseConfig, type ClusterConfig, type NodeConfig } from '../../../src/api/config/config.js';
import { diskPlaces, type ClusterPlace } from '../../../src/api/directory/cluster.js';
import { FalconError } from '../../../src/lib/errors.js';
import { monotonicMs, sleep } from '../../../src/lib/time.js';

/** `serves`: it has served last, and outlives its daemon. `frozen`: it never runs again. */
export type GuestState = 'syncing' | 'in-sync' | 'serves' | 'frozen';

export class Machine {
  readonly name: string;
  readonly address: string;
  readonly directory: string;
  isUp = true;
  hasDaemon = false;
  guest: GuestState | null = null;
  /** When its guest's sync ends. */
  syncedAt = 0;
  stalledUntil = 0;
  /** How many of the VM's committed changes its configuration has. */
  applied = 0;
  /** The branches that reverts have given its disks. */
  readonly branches: number[] = [];
  /** By the path of the first disk: the number of the last write. An image that is absent here is empty. */
  readonly images = new Map<string, number>();
  private parsed: { readonly text: string; readonly config: ClusterConfig } | null = null;

  constructor(root: string, number: number) {
    this.name = `h${number}`;
    this.address = `192.0.2.${number}`;
    this.directory = join(root, this.name);
  }

  get ssh(): string {
    return `root@${this.name}`;
  }

  get hasCluster(): boolean {
    return existsSync(join(this.directory, 'falcon.json'));
  }

  get place(): ClusterPlace {
    if (!this.hasCluster) throw new FalconError('NOT_INITIALISED', `no ${this.directory}/falcon.json`);
    const text = readFileSync(join(this.directory, 'falcon.json'), 'utf8');
    if (this.parsed?.text !== text) this.parsed = { text, config: parseConfig(JSON.parse(text)) };
    return { directory: this.directory, config: this.parsed.config };
  }

  /** The member that its own configuration takes it for. */
  get node(): NodeConfig | undefined {
    return this.place.config.nodes.find(({ address }) => address === this.address);
  }

  get imagePath(): string {
    const { place, node } = this;
    return (node && diskPlaces(place, node)[0]?.path) ?? '';
  }

  get isStalled(): boolean {
    return monotonicMs() < this.stalledUntil;
  }

  /** A step that writes to its storage. */
  async write(tookMs: number): Promise<void> {
    await sleep(Math.max(tookMs, this.stalledUntil - monotonicMs()));
    if (!this.isUp) await new Promise(() => undefined);
  }
}

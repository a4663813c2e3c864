/**
 * The disk paths that an operator's command has checked on this host. Without /etc/falcon/allowed-paths, these are the only
 * ones that the replica takes from the log, where any member can put a change.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { addedPaths, requireAllowedChange } from '../../api/host/allowed-paths.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { withShape } from '../../api/directory/vm-shape.js';
import type { Shape } from '../../guest/shape.js';
import { readRecord, replaceFile, replaceFileAsync } from '../../lib/forced-file.js';
import { Serial } from '../../lib/serial.js';

export class CheckedPaths {
  private readonly place: ClusterPlace;
  private readonly file: string;
  private readonly writes = new Serial();

  /** `pending`: the stored change. On the first start it was checked by a release that kept no list. */
  constructor(place: ClusterPlace, node: string, pending: Shape | null) {
    this.place = place;
    this.file = join(place.directory, node, 'checked-paths.json');
    if (!existsSync(this.file)) replaceFile(this.file, textOf(pending === null ? [] : this.pathsOf(pending)));
  }

  add(shape: Shape): Promise<void> {
    return this.writes.run(() =>
      replaceFileAsync(this.file, textOf([...this.read(), ...this.pathsOf(shape)])),
    );
  }

  /** Errors: HOST_RESTRICTED, CONFIG_UNREADABLE. */
  require(shape: Shape): void {
    const checked = this.read();
    requireAllowedChange(this.place, withShape(this.place, shape), ({ path }) => checked.includes(path));
  }

  private pathsOf(shape: Shape): string[] {
    return addedPaths(this.place, withShape(this.place, shape)).map(({ path }) => path);
  }

  private read(): string[] {
    return readRecord(this.file, (value): value is string[] => Array.isArray(value)) ?? [];
  }
}

function textOf(paths: readonly string[]): string {
  return `${JSON.stringify([...new Set(paths)])}\n`;
}

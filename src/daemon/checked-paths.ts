/**
 * The disk paths that an operator's command has checked on this host. Without /etc/falcon/allowed-paths, these are the only
 * ones that the replica takes from the log, where any member can put a change.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { addedPaths, requireAllowedChange } from '../api/allowed-paths.js';
import type { ClusterPlace } from '../api/lifecycle.js';
import { withShape } from '../api/vm-shape.js';
import type { Shape } from '../guest/shape.js';
import { readRecord, replaceFile } from '../lib/forced-file.js';

export class CheckedPaths {
  private readonly place: ClusterPlace;
  private readonly file: string;

  /** `pending`: the stored change. On the first start it was checked by a release that kept no list. */
  constructor(place: ClusterPlace, node: string, pending: Shape | null) {
    this.place = place;
    this.file = join(place.directory, node, 'checked-paths.json');
    if (!existsSync(this.file)) this.write(pending === null ? [] : this.pathsOf(pending));
  }

  add(shape: Shape): void {
    this.write([...new Set([...this.read(), ...this.pathsOf(shape)])]);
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

  private write(paths: readonly string[]): void {
    replaceFile(this.file, `${JSON.stringify(paths)}\n`);
  }
}

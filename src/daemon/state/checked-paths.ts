/**
 * The disk paths that an operator's command has checked on this host. Without /etc/falcon/allowed-paths, these are the only
 * ones that the replica takes from the log, where any member can put a change.
 */
import { join } from 'node:path';

import { addedPaths, requireAllowedChange } from '../../api/host/allowed-paths.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { withShape } from '../../api/directory/vm-shape.js';
import type { Shape } from '../../guest/shape.js';
import { Serial } from '../../lib/serial.js';
import { migrateCheckedPaths } from '../../state/migrations.js';
import { readState, writeStateAsync } from '../../state/node-files.js';

export class CheckedPaths {
  private readonly place: ClusterPlace;
  private readonly directory: string;
  private readonly writes = new Serial();

  /** `pending`: the stored change. */
  constructor(place: ClusterPlace, node: string, pending: Shape | null) {
    this.place = place;
    this.directory = join(place.directory, node);
    migrateCheckedPaths(this.directory, () => (pending === null ? [] : this.pathsOf(pending)));
  }

  add(shape: Shape): Promise<void> {
    return this.writes.run(() =>
      writeStateAsync(this.directory, 'checkedPaths', [...new Set([...this.read(), ...this.pathsOf(shape)])]),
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

  private read(): readonly string[] {
    return readState(this.directory, 'checkedPaths') ?? [];
  }
}

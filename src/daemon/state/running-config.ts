/** The configuration that this replica runs with: as it was when the daemon started, and what commands have changed since. */
import { loadConfig, writeConfigAsync } from '../../api/directory/cluster.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { Serial } from '../../lib/serial.js';

export class RunningConfig {
  private readonly directory: string;
  private readonly writes = new Serial();
  private config: ClusterConfig;

  constructor(directory: string, config: ClusterConfig) {
    this.directory = directory;
    this.config = config;
  }

  get current(): ClusterConfig {
    return this.config;
  }

  /** For a change that falcon.json has already. */
  follow(change: (config: ClusterConfig) => ClusterConfig): Promise<void> {
    return this.writes.run(() => void (this.config = change(this.config)));
  }

  /**
   * falcon.json, which may have been edited since, changes in the same way, for the next start. `current` changes when that
   * write has ended, also if it has failed. Errors: those of `change`, CONFIG_INVALID, CONFIG_UNREADABLE.
   */
  change(change: (config: ClusterConfig) => ClusterConfig): Promise<void> {
    return this.writes.run(async () => {
      const next = change(this.config);
      try {
        await writeConfigAsync(this.directory, change(loadConfig(this.directory)));
      } finally {
        this.config = next;
      }
    });
  }
}

/**
 * Warnings about unintended effects of an edit of falcon.json. An absent field has the oldest release's
 * value, and not that of `falcon init`.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { changesOf } from '../config/config-changes.js';
import type { ClusterConfig } from '../config/config.js';
import { describeIgnored, refuseIgnored, valueAt } from '../config/ignored-settings.js';
import { weakSettingsOf } from '../config/weak-settings.js';
import { lastGoodConfig } from './cluster.js';

/** What a field means that stays absent in a parsed configuration. */
const absentValues: Readonly<Record<string, string>> = {
  'output.whenUnprotected': 'serve',
  'vm.backups': 'active',
  'vm.onPoweroff': 'restart',
};

/**
 * `config`: of DIR/falcon.json. `earlier`: the configurations that it replaces, as far as they are known. Errors: CONFIG_INVALID
 * for an edit that would have no effect.
 */
export function configWarnings(
  directory: string,
  config: ClusterConfig,
  earlier: readonly ClusterConfig[],
): string[] {
  refuseIgnored(config, lastGoodConfig(directory));
  const file: unknown = JSON.parse(readFileSync(join(directory, 'falcon.json'), 'utf8'));
  const removals = earlier.flatMap((before) =>
    changesOf(before, config).flatMap(({ path }) => {
      const [was, is] = [shown(before, path), shown(config, path)];
      if (valueAt(file, path) !== undefined || was === is) return [];
      return [`${path} is absent, so it changes from ${was} to ${is}`];
    }),
  );
  return [...new Set(removals), ...describeIgnored(config), ...weakSettingsOf(config)].map(
    (text) => `warning: ${text}`,
  );
}

function shown(config: ClusterConfig, path: string): string {
  const value = valueAt(config, path) ?? absentValues[path] ?? 'its default';
  return typeof value === 'string' ? value : JSON.stringify(value);
}

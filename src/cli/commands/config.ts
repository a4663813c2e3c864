import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { lastGoodConfig, loadConfig } from '../../api/directory/cluster.js';
import { configWarnings } from '../../api/directory/config-warnings.js';
import { predatesAddressFilter } from '../../api/directory/old-config.js';
import { exitCodes } from '../../lib/errors.js';
import type { Command } from '../command.js';

export const configCheck: Command = {
  name: 'config check',
  summary: 'validate falcon.json',
  about:
    'Reads DIR/falcon.json as a daemon would, and changes nothing. Warns of settings that switch a guarantee\n' +
    'off, and of fields whose removal changes their value.',
  options: {},
  run(directory, _options, output) {
    const config = loadConfig(directory);
    const { cluster, nodes } = config;
    const warnings = configWarnings(directory, config, [lastGoodConfig(directory) ?? config]);
    output.out(`${join(directory, 'falcon.json')} is right: ${cluster}, ${nodes.length} nodes`);
    for (const warning of warnings) output.say(warning);
    if (predatesAddressFilter(directory))
      output.say(
        'warning: it predates the source address filter. falcon up sets vm.moreAddresses to null (no filter) when it starts the cluster; set it to [] to filter',
      );
    return Promise.resolve(exitCodes.ok);
  },
};

export const configShow: Command = {
  name: 'config show',
  summary: 'print the configuration',
  about: 'Prints DIR/falcon.json. With --effective it includes the fields that are left to their defaults.',
  options: { effective: { type: 'boolean', help: 'with all defaults' } },
  run(directory, options, output) {
    const config = loadConfig(directory);
    const text = options.flag('effective')
      ? JSON.stringify(config, null, 2)
      : readFileSync(join(directory, 'falcon.json'), 'utf8').trimEnd();
    output.out(text);
    return Promise.resolve(exitCodes.ok);
  },
};

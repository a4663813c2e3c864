/** The daemons' logs are lost with the test bed, so a test that fails prints their ends. */
import { existsSync, readFileSync } from 'node:fs';

import { nodePaths } from '../../src/api/directory/cluster.js';

export function logTails(directory: string): string[] {
  return ['h1', 'h2', 'h3']
    .map((node) => nodePaths(directory, node).log)
    .filter((log) => existsSync(log))
    .map((log) => readFileSync(log, 'utf8').split('\n').slice(-16).join('\n'));
}

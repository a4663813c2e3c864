/**
 * node dist/test/sim/overlap/main.js [--seed N] [--seeds COUNT] [--command NAME] [--planted] [--json]
 *
 * Runs the real commands, their lock and the hosts' guards against fake hosts, in virtual time. It replaces this process's timers,
 * and the modules that have a namesake in fakes/.
 */
import { mkdtempDisposableSync } from 'node:fs';
import { registerHooks } from 'node:module';
import { basename, join } from 'node:path';
import { parseArgs } from 'node:util';

import { bounds } from '../../../src/lib/bounds.js';
import { writeIso } from '../../support/iso-images.js';
import { installClock } from './clock.js';

const replaced = [
  'hosts/ssh',
  'api/archive/ask-repository',
  'adapters/disks/disk-update',
  'operations/check/examine',
  'operations/archive/vm-points',
  'operations/archive/point-link',
  'operations/archive/snapshot',
  'operations/revert/repository-trial',
];

registerHooks({
  resolve(specifier, context, next) {
    const found = next(specifier, context);
    const isReplaced = replaced.some((module) => found.url.endsWith(`/dist/src/${module}.js`));
    if (!isReplaced || context.parentURL?.includes('/dist/src/') !== true) return found;
    return { ...found, url: new URL(`fakes/${basename(found.url)}`, import.meta.url).href };
  },
});

const { values } = parseArgs({
  options: {
    seed: { type: 'string', default: '1' },
    seeds: { type: 'string', default: '1' },
    command: { type: 'string' },
    planted: { type: 'boolean' },
    json: { type: 'boolean' },
  },
});

// In memory, since every configuration that is written is fsynced.
using folder = mkdtempDisposableSync('/dev/shm/falcon-overlap-');
process.env['FALCON_REGISTRY'] = join(folder.path, 'registry');
writeIso(folder.path, 'rescue.iso', Buffer.of(0xf4));
const { runPlanted, runRounds } = await import('./rounds.js');
// A command's module would otherwise be loaded in no time at all, or in a virtual hour.
await (await import('../../../src/cli/commands.js')).loadGroups();
// Commands poll while they wait, and each poll costs real time.
Object.assign(bounds, { pollMs: 200, guestShutdownMs: 8000 });
installClock();

const seeds = Array.from({ length: Number(values.seeds) }, (_, index) => Number(values.seed) + index);
const reports = values.planted
  ? runPlanted(folder.path)
  : runRounds(seeds, values.command ?? null, folder.path);
for await (const report of reports) {
  const { title, runs, failures, trace } = report;
  if (failures.length > 0) process.exitCode = 1;
  const verdict = failures.length === 0 ? `ok, ${runs} runs` : failures.join('; ');
  console.log(values.json ? JSON.stringify(report) : [...trace, `${title}: ${verdict}`].join('\n'));
}

/** What the addon shows to the process that loads it. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from 'tap';

import { loadNative } from '../../src/adapters/addon/native.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { loadTestAddon } from '../support/test-addon.js';

function symbols(addon: string, ...options: string[]): string[] {
  const directory = process.env['FALCON_NATIVE'] ?? join(repositoryRoot, 'build/native');
  return execFileSync('nm', ['-C', '--defined-only', ...options, join(directory, addon)], {
    encoding: 'utf8',
    maxBuffer: 64 << 20,
  })
    .split('\n')
    .map((line) => line.replace(/^\S+ \S /, ''));
}

t.test('it exports nothing of ours, or its parts could not be optimised together', (t) => {
  const names = symbols('falcon.node', '-D');
  t.ok(names.includes('napi_register_module_v1'), 'what Node looks for');
  t.same(
    names.filter((name) => name.includes('falcon::')),
    [],
  );
  t.end();
});

t.test('the simulator and the input faults are only in the addon for tests', (t) => {
  for (const part of [/falcon::.*\bSim(?:[A-Z]|ulation)/, /InputFaults/]) {
    const within = (addon: string) => symbols(addon).filter((name) => part.test(name));
    t.same(within('falcon.node'), [], `${part.source} is not shipped`);
    t.not(within('falcon-test.node').length, 0);
  }
  t.same(Object.keys(loadTestAddon()), [...Object.keys(loadNative()), 'Simulation']);
  t.end();
});

// Audited checkpoints of two vCPUs, across IPIs, SMIs, changes of memory slots and faults of the dirty rings.
// The cases share one boot; CASES=REGEXP selects some.
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { shortcutCases, type ShortcutPlan } from '../../kvm/shortcuts.js';
import { buildPeer } from '../../qemu/lab.js';
import { temporaryDirectory } from '../../support/directory.js';
import { runWithKvm, SLOW } from '../../support/kvm.js';

const timeoutMs = 1_800_000;
t.setTimeout(2 * timeoutMs);

const directory = temporaryDirectory(t);
const interruptedReset = join(directory, 'interrupted-reset.so');
const source = join(repositoryRoot, 'test/kvm/interrupted-reset.c');
execFileSync('gcc', ['-shared', '-fPIC', '-Wall', '-o', interruptedReset, source]);

const wanted = new RegExp(process.env['CASES'] ?? '');
const names = Object.keys(shortcutCases).filter((name) => wanted.test(name));
if (names.length === 0) throw new Error('CASES matches no case');
const plan: ShortcutPlan = { peer: buildPeer(directory), interruptedReset, checkpoints: 20, names };
const inside = join(repositoryRoot, 'dist/test/kvm/shortcuts-inside.js');
const ran = await runWithKvm([process.execPath, inside, JSON.stringify(plan)], { timeoutMs, slow: SLOW });
if (ran.ended !== 0) throw new Error(`shortcuts-inside.js exited with ${ran.ended}:\n${ran.stderr}`);
const results = JSON.parse(ran.stdout) as Record<string, string>;
for (const name of names) t.equal(results[name], 'ok', name);
if (!t.passing()) t.comment(ran.stderr);

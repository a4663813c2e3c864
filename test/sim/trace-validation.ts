/** Checks the simulator's traces against the protocol model, with a verifier that spin generates from test/model/trace.pml. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import t from 'tap';

import { assert } from '../../src/lib/assert.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { recordTraces, type Trace } from './backups-trace.js';

const contextLines = 40;
/** An upper bound of the verifier's search depth. */
const stepsPerLine = 40;

let directory: string | undefined;

function buildVerifier(): string {
  const cwd = mkdtempSync(join(tmpdir(), 'falcon-model-'));
  process.once('exit', () => rmSync(cwd, { recursive: true }));
  execFileSync('spin', ['-a', join(repositoryRoot, 'test/model/trace.pml')], { cwd });
  execFileSync('gcc', ['-w', '-DSAFETY', '-DNOREDUCE', '-DNOFAIR', '-o', 'pan', 'pan.c'], { cwd });
  return cwd;
}

/** The lines up to the first that no run of the model matches; null: the model allows all traces. */
export function findDeviation(traces: readonly Trace[]): string | null {
  const lines = traces.flat();
  directory ??= buildVerifier();
  const report = execFileSync('./pan', ['-E', '-n', '-w16', `-m${(lines.length + 1) * stepsPerLine}`], {
    cwd: directory,
    input: lines.join('\n'),
    encoding: 'utf8',
  });
  const matched = Number(/^matched (\d+)$/m.exec(report)?.[1]);
  assert(matched >= 0 && report.includes('errors: 0') && !report.includes('too small'), report);
  if (matched === lines.length) return null;
  return lines.slice(Math.max(0, matched - contextLines), matched + 1).join(', ');
}

/** Each later test of this file also fails if a primary in it deviates from the model. */
export function validateTraces(): void {
  const traces: Trace[] = [];
  recordTraces(traces);
  t.afterEach(({ name }) => {
    t.equal(findDeviation(traces.splice(0)), null, `the model allows the traces of: ${name}`);
  });
}

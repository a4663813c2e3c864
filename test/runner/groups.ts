/**
 * Which test files share a process. Loading tap and Falcon's modules takes longer than most unit tests do, and V8 would
 * optimise the simulator again for each of its files.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { repositoryRoot } from '../../src/lib/root.js';

/** A file that changes or measures its process, or changes tap's root test, runs alone. */
const needsProcess =
  /\bprocess\.(?!execPath|pid|kill|gete?uid|env\['SEED)|\bmock\b|^t\.(jobs|beforeEach|afterEach)\b|\bvalidateTraces\b/m;

const simulatorGroups = ['sim/[a-g]', 'sim/[h-o]', 'sim/[p-r]', 'sim/[s-z]'];

/** The files of each run, by its name: `unit/a*` or `sim/[a-g]*` for a group, or that of its only file. */
export function groupsOf(names: readonly string[]): Map<string, string[]> {
  const groups = Map.groupBy(names, (name) => {
    const prefix = /^unit\/./.exec(name)?.[0] ?? simulatorGroups.find((one) => name.search(one) === 0);
    const source = (): string => readFileSync(join(repositoryRoot, `test/${name}.test.ts`), 'utf8');
    return prefix === undefined || needsProcess.test(source()) ? name : `${prefix}*`;
  });
  return new Map([...groups].map(([name, files]) => [files.length === 1 ? files[0]! : name, files]));
}

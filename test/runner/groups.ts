/** Loading tap and Falcon's modules takes longer than most unit tests do, so those with one initial share a process. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { repositoryRoot } from '../../src/lib/root.js';

/** A file that changes or measures its process, or changes tap's root test, runs alone. */
const needsProcess = /\bprocess\.(?!execPath|pid|kill|gete?uid)|\bmock\b|^t\.(jobs|beforeEach|afterEach)\b/m;

/** The files of each run, by its name: `unit/a*` for a group, or that of its only file. */
export function groupsOf(names: readonly string[]): Map<string, string[]> {
  const groups = Map.groupBy(names, (name) => {
    const initial = /^unit\/./.exec(name)?.[0];
    const source = (): string => readFileSync(join(repositoryRoot, `test/${name}.test.ts`), 'utf8');
    return initial === undefined || needsProcess.test(source()) ? name : `${initial}*`;
  });
  return new Map([...groups].map(([name, files]) => [files.length === 1 ? files[0]! : name, files]));
}

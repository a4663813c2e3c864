/**
 * A module hook that loads the cores and the engine with all faults of core-faults.ts in it. Each lies dormant until
 * `globalThis.plantedFault` is its index. The core is mostly free functions, which a test cannot replace otherwise.
 */
import type { LoadHook } from 'node:module';

import { assert } from '../../src/lib/assert.js';
import { coreFaults } from './core-faults.js';

export const load: LoadHook = async (url, context, nextLoad) => {
  const loaded = await nextLoad(url, context);
  if (!/\/src\/(guest|backups|health|engine|adapters\/disks)\//.test(url)) return loaded;
  let source = typeof loaded.source === 'string' ? loaded.source : new TextDecoder().decode(loaded.source);
  const edits = coreFaults.flatMap((fault, index) =>
    [fault, ...(fault.also ? [fault.also] : [])].map((edit) => ({ ...edit, index })),
  );
  for (const { index, module, right, wrong } of edits) {
    if (!url.endsWith(`/${module}.js`)) continue;
    const parts = source.split(right);
    assert(parts.length === 2, `${url} must have "${right}" once: update core-faults.ts`);
    source = parts.join(`(globalThis.plantedFault === ${index} ? (${wrong}) : (${right}))`);
  }
  return { ...loaded, source };
};

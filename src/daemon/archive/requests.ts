/** What `falcon backup` asks of the replica that it reads. */
import { writeFile } from 'node:fs/promises';

import type { AdminHandlers } from '../../api/admin/server.js';
import { nodeFile } from '../../state/node-files.js';
import type { Parts } from '../parts.js';

type Handlers = Required<Pick<AdminHandlers, 'disk-mark' | 'disk-history' | 'fs-freeze' | 'fs-thaw'>>;

export function archiveHandlers({ engine, stored, vm: { qemu } }: Parts): Handlers {
  return {
    'disk-mark': async () => ({ lineage: await engine.vm.admin.marks.mark(engine.role === 'primary') }),
    // It may be longer than a reply can be.
    'disk-history': async ({ since }) => {
      const path = nodeFile(stored.paths.directory, 'backupHistory');
      await writeFile(path, JSON.stringify(await engine.vm.admin.marks.history(since)), { mode: 0o600 });
      return { path };
    },
    'fs-freeze': async () => ({ failure: await (qemu?.agent?.freeze() ?? 'the guest has no agent') }),
    'fs-thaw': () => ({ held: qemu?.agent?.thaw() ?? false }),
  };
}

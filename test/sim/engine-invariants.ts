/** What the parts of one engine must agree on between two events. Unlike the checkers, this looks inside. */
import type { ReplicaEngine } from '../../src/engine/replica.js';
import { assert } from '../../src/lib/assert.js';

export function checkParts({ vm }: ReplicaEngine, self: number, gateOpen: boolean): void {
  const { guest, sessions: transfer } = vm;
  const { phase } = guest.state;
  const receives = transfer.receiving !== null;
  assert(!receives || transfer.sending === null, 'a guest is the source and the target of resyncs');
  // A new primary may offer a resync while its guest is being activated.
  const hasRead = transfer.sessions.some(({ pages }) => pages > 0);
  assert(!hasRead || !guest.has('passive'), 'a resync has read a passive guest');
  assert(
    receives || (phase !== 'receiving' && phase !== 'applying'),
    'a guest waits for a resync that has ended',
  );
  assert(
    !guest.runs || transfer.find('last-sync', 'target') === null,
    'a last sync writes under a running guest',
  );
  if (!gateOpen || !guest.runs) return;
  assert(!guest.has('passive') || vm.queue.busy, 'the gate is open, and nothing activates the passive guest');
  const { diskNote } = vm.admin.status;
  if (diskNote === null) return;
  assert(diskNote.server === self, 'a guest serves, and its disk note names another member');
  assert(diskNote.content === 'whole', 'a guest serves from disks that are noted as inconsistent');
}

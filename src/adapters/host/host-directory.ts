/** What the daemons of all VMs on a host share. It is in /dev/shm, the one common place that the packaged unit may write. */
import { join } from 'node:path';

import { makePrivate } from '../../lib/private.js';

/** Creates the directory if it is missing. Errors: NOT_PRIVATE. */
export function hostPath(name: string): string {
  const directory = `/dev/shm/.falcon-host-${process.geteuid?.() ?? 0}`;
  makePrivate(directory);
  return join(directory, name);
}

/**
 * A guest that may be running under libvirt must not boot here. While the handover file exists, QEMU waits
 * for a migration instead. The command that moves the guest removes the file once the other instance can do
 * no harm.
 */
import { existsSync } from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { sleep } from '../../lib/time.js';
import type { QmpClient } from './qmp.js';

export interface Handover {
  readonly file: string;
  readonly socket: string;
}

/** Resolves when the handover has ended, to whether a guest has arrived. Errors: QMP_FAILED if QEMU has ended. */
export async function awaitArrival(
  { file }: Handover,
  qmp: QmpClient,
  runs: () => boolean,
): Promise<boolean> {
  while (runs() && existsSync(file)) await sleep(bounds.handoverLookMs);
  const { status } = (await qmp.execute('query-status')) as { readonly status: string };
  return status === 'paused';
}

/** For the MACs and VLANs that Falcon has not seen yet. These are QEMU's own times after a migration. */
export function announceArrival(qmp: QmpClient): Promise<unknown> {
  return qmp.execute('announce-self', { initial: 50, max: 550, rounds: 5, step: 100 });
}

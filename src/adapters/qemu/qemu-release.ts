/** Recognises a patched QEMU of a release before 0.4.0. The package's preinst uses the same key. */
import { spawnSync } from 'node:child_process';

import type { ProcessId } from '../../lib/process-identity.js';

/** `query-falcon` has reported it since 0.4.0. */
const releaseKey = 'clock-ns';

/** `answer`: of `query-falcon`; null: there is none. */
export function isOlderAnswer(answer: unknown): boolean {
  return answer !== null && !Object.hasOwn(answer as object, releaseKey);
}

/** Only its daemon can ask a running QEMU, so this looks for the key in its binary. False if that cannot be read. */
export function isOlderProcess({ pid }: Pick<ProcessId, 'pid'>): boolean {
  return spawnSync('grep', ['-qaz', `${releaseKey}$`, `/proc/${pid}/exe`]).status === 1;
}

/** The exit status of a daemon that has failed. Under its unit, the status decides whether systemd starts it again. */
import { exitCodes, type FalconError } from '../lib/errors.js';

/** `leavesGuest`: a QEMU waits for the next daemon. */
export function exitStatusOf(
  error: FalconError,
  { isUnit, leavesGuest }: { readonly isUnit: boolean; readonly leavesGuest: boolean },
): number {
  if (!isUnit) return error.exit;
  // The unit's RestartPreventExitStatus lists the statuses for usage, configuration and storage.
  if (error.code === 'MEMBER_REPLACED' || error.code === 'MEMBER_REMOVED') return exitCodes.configuration;
  return leavesGuest ? exitCodes.failure : error.exit;
}

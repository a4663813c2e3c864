/** The limits and timeouts of sessions, which are the same on every replica. */
import { bounds } from '../lib/bounds.js';
import type { NodeId } from '../consensus/types.js';
import type { TransferOptions } from './types.js';

export function transferOptions(self: NodeId, fabric?: 'shm' | 'tcp' | 'verbs'): TransferOptions {
  return {
    self,
    // With `shm` and `verbs`, a write may still arrive after its session is closed (`Fabric::Conceal`).
    closesAtOnce: fabric === 'tcp',
    offerRetryMs: bounds.transferOfferRetryMs,
    offerWaitMs: bounds.transferOfferWaitMs,
    progressWaitMs: bounds.transferProgressWaitMs,
    slowestBytesPerMs: bounds.transferSlowestBytesPerMs,
    pauseMaxMs: bounds.transferPauseMaxMs,
    confirmWaitMs: bounds.transferConfirmWaitMs,
    backOffMinMs: bounds.transferBackOffMinMs,
    backOffMaxMs: bounds.transferBackOffMaxMs,
    divergedResyncEveryMs: bounds.transferHealEveryMs,
    settledPages: bounds.transferSettledPages,
    switchMs: bounds.transferSwitchMs,
    failingMs: bounds.transferFailingMs,
    sliceMiB: bounds.transferSliceMiB,
    copiedPages: bounds.transferCopiedPages,
    roundsMax: bounds.transferRoundsMax,
  };
}

/** How the bounds depend on each other. */
import assert from 'node:assert/strict';

import type { Bounds } from './bounds.js';

export function checkRelations(bounds: Bounds): void {
  assert(bounds.nodesMax % 2 === 1, 'a cluster has 2f+1 nodes');
  assert(bounds.adminRequestMs < bounds.adminSlowMs, 'a client gives up before it is taken for slow');
  assert(bounds.adminSlowMs < bounds.adminIdleMs);
  assert(
    bounds.missedHostMs > bounds.adminRequestMs + 1000,
    'a host that lives can say that its replica hangs',
  );
  assert(bounds.statusWatchMs < bounds.adminIdleMs, 'a watching client is not idle');
  assert(bounds.uiStaleMs > 2 * bounds.uiHostMs + bounds.uiPollMs, 'one silent host hides no status');
  assert(bounds.pollMs < bounds.progressMs);
  assert(bounds.snapshotPartBytes + 1024 < 128 * 1024, 'an entry of the log has room for a part');
  assert(
    bounds.handoverSyncMs + bounds.handoverOutcomeMs < bounds.adminTransferMs,
    'an operator hears the outcome',
  );
  assert(bounds.safetyChangeMs < bounds.adminTransferMs, 'an operator hears the outcome');
  assert(4 * bounds.guardTellMs < bounds.guardGraceMs, 'a lost mail is repeated in time');
  assert(bounds.descriptorMaxBytes < bounds.bootstrapHelloMaxBytes, 'a descriptor fits a hello');
  assert(bounds.bootstrapRedialMaxMs < bounds.bootstrapSettledMs, 'waiting for a redial is no settling');
  assert(bounds.tickMs < bounds.guestReportMs);
  assert(bounds.bootAgainMinMs <= bounds.bootAgainMaxMs);
  assert(bounds.ramTrailerBytes % bounds.guestPageBytes === 0, 'the trailer is whole pages');
  assert(bounds.inflightEntriesMax < bounds.logEntriesMax, 'what is in flight fits the log in memory');
  assert(bounds.transferOfferRetryMs < bounds.transferOfferWaitMs);
  assert(5 * bounds.transferProgressWaitMs + bounds.transferPauseMaxMs < bounds.adminVerifyMs);
  assert(bounds.transferBackOffMinMs <= bounds.transferBackOffMaxMs);
  assert(bounds.outputDivergencesKept % 2 === 0);
  assert(bounds.outputReportMs < bounds.outputReportRetryMs);
  assert(
    bounds.hostScriptMs + bounds.daemonStartMs < bounds.launchLockWaitMs,
    'one start may wait for another',
  );
  assert(bounds.terminateWaitMs <= bounds.shutdownWaitMs);
  assert(bounds.logLineMaxChars < bounds.logTailMaxBytes);
  assert(bounds.configMaxBytes <= bounds.adminLineMaxBytes, 'a configuration fits an admin message');
}

/** Faults that a seed has found. Each test requires that its situation occurs, by an observer or in its script. */
import t from 'tap';

import { runDrill, scriptedPlan } from '../../sim/drill-run.js';
import { runUntil } from '../../sim/events.js';
import * as events from '../../sim/regression-events.js';
import * as scripts from '../../sim/regression-scripts.js';
import * as worlds from './regression-worlds.js';

for (const lost of ['guest', 'host'] as const)
  void t.test(`an interrupted initial sync holds up no boot, after the loss of the source's ${lost}`, (t) =>
    runUntil(t, events.initialSyncLosesAllSources, 1, scripts.sourceIsLost(lost)),
  );

for (const members of [3, 5])
  void t.test(`a checkpoint is loaded long after it arrived, ${members} members`, (t) =>
    runUntil(t, events.checkpointLoadsLate, 1, scripts.volumeHangsBeforeLoad(members)),
  );

void t.test('a dead LAN link is named while resyncs follow each other', (t) =>
  runUntil(t, events.linkIsNamedDuringResyncs, 1, scripts.linkDiesDuringResyncs),
);

void t.test('a slow backup is resynced for output when the fast one is not ready', (t) =>
  runUntil(t, events.slowBackupIsNeeded, 1, scripts.fastBackupFails),
);

void t.test('a witness with the newer log does not wait for the member that it refuses', (t) =>
  runUntil(t, events.witnessStandsAfterRefusal, 1, scripts.backupMissesLastEntry),
);

void t.test('a gray fault follows an episode whose own fault lasts: a delayed QEMU', (t) =>
  runUntil(t, events.hangBeginsDuringDelay, 1, scripts.primaryHangsDuringDelay),
);

void t.test('a gray fault follows an episode whose own fault lasts: a disk error', (t) => {
  const full = { gray: 'image volume is full', victim: 'primary' } as const;
  const deadLink = { gray: 'LAN link does not transmit', victim: 'backup' } as const;
  return runUntil(t, events.linkDiesDuringDiskError, 9710978, (seed) =>
    runDrill(scriptedPlan(seed, [full, deadLink], { release: 'synchronised', backups: 'active' })),
  );
});

void t.test('a client that repeats its request causes no failover', (t) =>
  t.resolves(scripts.clientsRepeatRequests(1)),
);

void t.test('a hung volume is named before the tolerated hosts die', (t) =>
  runUntil(t, events.hungVolumeIsNamedLate, 1, scripts.volumeHangsDuringHandover),
);

void t.test('a log reports the same damage at two starts', (t) =>
  runUntil(t, events.damageIsReportedAgain, 1, worlds.damagedLogStartsTwice),
);

void t.test('a primary without backups is partitioned after an answer', (t) =>
  runUntil(t, events.answerDiffersFromCommit, 1, worlds.lonePrimaryIsPartitioned),
);

void t.test('two changes of the lease have one count', (t) =>
  runUntil(t, events.changesShareCount, 1, worlds.primaryAnnouncesTwice),
);

void t.test('an operator gives up answers that were never committed', (t) =>
  runUntil(t, events.answersAreGivenUp, 1, worlds.lonePrimaryIsGivenUp),
);

void t.test('the primary releases an in-sync entry at once', (t) =>
  runUntil(t, events.inSyncEntryIsReleasedUnread, 1, worlds.primaryReleasesEntry),
);

void t.test('held output resumes when the only backup can load a checkpoint again', (t) =>
  t.resolves(scripts.onlyBackupCannotLoad(1)),
);

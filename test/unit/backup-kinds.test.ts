/** With `vm.backups: auto`, a new primary inherits active backups only if its predecessor had chosen them. */
import t from 'tap';

import { BackupKinds, type KindsPorts } from '../../src/engine/backups/backup-kinds.js';
import type { Survey } from '../../src/engine/vm/roster.js';
import type { EngineOptions } from '../../src/engine/types.js';
import type { BackupSetting } from '../../src/lib/release-mode.js';
import type { PlaneProgress } from '../../src/ports/data-plane.js';
import { type GuestPhase, noGuest, noHostReport } from '../../src/wire/engine-mail.js';
import { noStream } from '../support/peer-facts.js';

/** `choices`: what the primaries before it have reported. No guest is passive. */
function elected(
  choices: boolean[],
  backups: BackupSetting = 'auto',
  phase: GuestPhase = 'running',
): BackupKinds {
  const ports = { transfer: { sessions: [] }, queue: {}, log: () => undefined } as unknown as KindsPorts;
  const kinds = new BackupKinds({ backups } as EngineOptions, ports);
  for (const choseActive of choices) kinds.follow({ ...noHostReport, choseActive });
  kinds.lead({ members: [{ report: null }, { report: { ...noGuest, phase } }] } as unknown as Survey);
  return kinds;
}

function measure(kinds: BackupKinds, supported = true): void {
  const progress = { left: { frames: 0, heldMs: 0 }, stream: { ...noStream, supported } };
  kinds.measure(0, progress as PlaneProgress, [], 1);
}

void t.test('active backups that were chosen are inherited, and passed on', async (t) => {
  const kinds = elected([true]);
  t.same(kinds.mode, { mode: 'active', reason: 'inherited' });
  measure(kinds);
  t.equal(kinds.choseActive, true);
});

void t.test('backups that merely run at the election become passive', async (t) => {
  t.equal(elected([false]).mode.mode, 'passive');
  t.equal(elected([]).mode.mode, 'passive', 'no primary has reported');
  t.equal(elected([true, false]).mode.mode, 'passive', 'the last report counts');
});

void t.test('the choice does not outlive the guests', async (t) => {
  const kinds = elected([true], 'auto', 'absent');
  t.same(kinds.mode, { mode: 'passive', reason: 'initial' });
  measure(kinds);
  t.equal(kinds.choseActive, false);
});

void t.test('backups that are active for lack of checkpoints are not reported as chosen', async (t) => {
  const kinds = elected([false]);
  measure(kinds, false);
  t.same(kinds.mode, { mode: 'active', reason: 'unsupported' });
  t.equal(kinds.choseActive, false);
});

void t.test('a configured kind inherits nothing', async (t) => {
  t.same(elected([true], 'passive').mode, { mode: 'passive', reason: 'configured' });
  t.same(elected([false], 'active').mode, { mode: 'active', reason: 'configured' });
});

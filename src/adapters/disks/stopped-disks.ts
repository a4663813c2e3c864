/** The disks of a replica whose daemon does not run. Nothing is changed. */
import { existsSync } from 'node:fs';

import type { DiskContent, DiskPlace } from '../../lib/disks.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import { beginsEmpty, readNote } from './disk-files.js';
import { DiskIdentity } from './disk-identity.js';
import { readJournal } from './disk-journal.js';
import { hasUnfinishedUpdate } from './redo-log.js';

export interface StoppedDisks {
  /** As its next start would find it. A journal or an update that is still to be replayed makes it `partial`. */
  readonly content: DiskContent;
  /** null: they may have changed since a clean stop. */
  readonly history: DiskHistory | null;
}

/** Errors: DISK_FAILED, CONFIG_UNREADABLE. */
export function examineStopped(directory: string, disks: readonly DiskPlace[]): StoppedDisks {
  const [first] = disks;
  if (first === undefined || !disks.every(({ path }) => existsSync(path)))
    return { content: 'empty', history: null };
  const note = readNote(directory);
  if (note === null)
    return { content: disks.every(({ path }) => beginsEmpty(path)) ? 'empty' : 'whole', history: null };
  if (note.content !== 'whole') return { content: note.content, history: null };
  if (readJournal(first) !== null || hasUnfinishedUpdate(directory))
    return { content: 'partial', history: null };
  const { change, history } = new DiskIdentity(directory, disks).examine(note, { untilMs: Infinity });
  return { content: change === null ? 'whole' : 'outdated', history };
}

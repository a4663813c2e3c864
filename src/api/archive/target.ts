/** Where a repository of backup points is: `/DIRECTORY`, or `[USER@]HOST[:PORT]:/DIRECTORY` on another machine. */
import { resolve } from 'node:path';

import { FalconError } from '../../lib/errors.js';
import { parseDestination } from '../../lib/ssh-destination.js';

export interface ArchiveTarget {
  /** null: this machine. */
  readonly ssh: string | null;
  /** Absolute. */
  readonly directory: string;
}

/** A relative directory is taken from the current one. Errors: USAGE. */
export function parseTarget(text: string): ArchiveTarget {
  const [, ssh, directory] = /^([^/]+):(\/.*)$/s.exec(text) ?? [];
  if (ssh !== undefined && parseDestination(ssh) !== null) return { ssh, directory: resolve(directory!) };
  if (text !== '' && !/^[^/]*:/.test(text)) return { ssh: null, directory: resolve(text) };
  throw new FalconError(
    'USAGE',
    `a target is a directory or [USER@]HOST:/DIRECTORY, not ${JSON.stringify(text)}`,
  );
}

export function formatTarget({ ssh, directory }: ArchiveTarget): string {
  return ssh === null ? directory : `${ssh}:${directory}`;
}

/** What a guest that has outlived its daemon waits for, and how an operator discards it. */
import type { StatusRow } from '../../api/admin/status.js';
import type { Verdict } from '../../guest/verdict.js';
import { falconCommand } from '../../lib/shell.js';

export function pausedGuestText(directory: string, node: string, why: string): string {
  const discard = falconCommand('discard', directory, '--node', node, '--force');
  return `the paused guest of ${node} is kept (${why}); ${discard} gives up its memory and connections`;
}

/** One text for each member whose daemon runs, and cannot adopt its guest yet. */
export function blockedGuestTexts(
  directory: string,
  rows: readonly StatusRow[],
  verdict: Verdict<string> | null,
): string[] {
  return rows.flatMap((row) => {
    const { reason } = verdict?.members.find(({ node }) => node === row.node) ?? {};
    const own = 'error' in row ? undefined : row.guest.waitsFor;
    const why =
      own ?? (reason?.code === 'ADOPTION_BLOCKED' ? 'falcon health on that host has the cause' : null);
    return why === null ? [] : [pausedGuestText(directory, row.node, why)];
  });
}

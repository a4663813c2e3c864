/** The background check of the disks, in words. */
import type { DiskPages, ScrubStatus } from '../../api/admin/scrub-status.js';
import { listed } from '../../lib/names.js';
import { formatDuration } from '../../lib/units.js';

export function placesText({ pages, first }: DiskPages): string {
  const places = first.map(({ disk, byte }) => `${disk} at byte ${byte}`);
  return [...places, ...(pages > first.length ? ['...'] : [])].join(', ');
}

export function lostText(lost: DiskPages): string {
  return `no server has a good copy of the data within 1 MiB from ${placesText(lost)}`;
}

/** null: no pass has completed yet, and none is overdue. */
export function scrubText(scrub: ScrubStatus | undefined): string | null {
  if (scrub === undefined) return null;
  const { completedAt, overdue, waitsFor, lost, pass } = scrub;
  const ago = completedAt && formatDuration(Math.max(Date.now() - Date.parse(completedAt), 0));
  const parts = [
    lost.pages > 0 ? `DISKS_DAMAGED: ${lostText(lost)}` : null,
    ago && `the disks were last scrubbed ${ago} ago`,
    overdue
      ? `the scrub of the disks is overdue${waitsFor.length > 0 ? `, and waits for ${listed(waitsFor)}` : ''}`
      : null,
    pass?.ended === false ? `a scrub is at ${pass.percent} %` : null,
  ];
  return parts.filter((part) => part !== null).join('; ') || null;
}

/** Times and durations on the command line. */
import { z } from 'zod';

import { FalconError } from '../lib/errors.js';

const unitMs: Readonly<Record<string, number>> = {
  s: 1000,
  m: 60_000,
  min: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};
const dateTime = z.iso.datetime({ local: true, offset: true });

/** Like `10m`, in milliseconds; null: it is none. */
export function parseDuration(text: string): number | null {
  const [, count, unit = ''] = /^(\d{1,9}) ?(s|m|min|h|d)$/.exec(text) ?? [];
  return count === undefined ? null : Number(count) * unitMs[unit]!;
}

/** An age like `10m`, or an ISO 8601 date or time, as milliseconds since the epoch. Errors: USAGE. */
export function parseSince(text: string, now: number, option = '--since'): number {
  const ageMs = parseDuration(text);
  if (ageMs !== null) return now - ageMs;
  // Date.parse takes a bare date for UTC, a time without a zone for local time, and 30 February for March.
  const time = text.includes(':') ? text.replace(' ', 'T') : `${text}T00:00:00`;
  if (dateTime.safeParse(time).success) return Date.parse(time);
  throw new FalconError(
    'USAGE',
    `${option} must be an age like 90s, 10m, 2h or 7d, or a time like 2026-01-02T03:04:05Z, not ${JSON.stringify(text)}`,
  );
}

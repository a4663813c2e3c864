/** Times and durations on the command line. */
import * as z from 'zod';

import { FalconError } from '../lib/errors.js';

const unitMs: Readonly<Record<string, number>> = {
  s: 1000,
  m: 60_000,
  min: 60_000,
  h: 3_600_000,
  d: 86_400_000,
  w: 7 * 86_400_000,
};
const dateTime = z.iso.datetime({ local: true, offset: true });
/** ISO 8601, with or without its separators. The seconds and the zone are optional, or all of the time. */
const timeFields =
  /^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d):?(\d\d)(?::?(\d\d(?:\.\d+)?))? ?(Z|UTC|[+-]\d\d(?::?\d\d)?)?)?$/i;

/** Like `10m`, in milliseconds; null: it is none. */
export function parseDuration(text: string): number | null {
  const [, count, unit = ''] = /^(\d{1,9}) ?(s|m|min|h|d|w)$/.exec(text) ?? [];
  return count === undefined ? null : Number(count) * unitMs[unit]!;
}

/** An age like `10m`, or an ISO 8601 date or time, as milliseconds since the epoch. Errors: USAGE. */
export function parseSince(text: string, now: number, option = '--since'): number {
  const ageMs = parseDuration(text);
  if (ageMs !== null) return now - ageMs;
  // Date.parse takes a bare date for UTC, a time without a zone for local time, and 30 February for March.
  const [, year, month, day, hour = '00', minute = '00', second = '00', zone = ''] =
    timeFields.exec(text) ?? [];
  const time = `${year}-${month}-${day}T${hour}:${minute}:${second}${extendedZone(zone)}`;
  if (dateTime.safeParse(time).success) return Date.parse(time);
  throw new FalconError(
    'USAGE',
    `${option} must be an age like 90s, 10m, 2h or 7d, or a time like 2026-01-02T03:04:05Z, not ${JSON.stringify(text)}`,
  );
}

/** A date or a time without a zone. */
export function isLocalTime(text: string): boolean {
  const fields = timeFields.exec(text);
  return fields !== null && fields.at(-1) === undefined;
}

function extendedZone(zone: string): string {
  const [, hours, minutes = '00'] = /^([+-]\d\d):?(\d\d)?$/.exec(zone) ?? [];
  if (hours !== undefined) return `${hours}:${minutes}`;
  return zone === '' ? '' : 'Z';
}

/** A time of day on the command line. It is in UTC by default, because a VM's hosts may be set to different zones. */
import { dayMs } from '../guest/schedule.js';
import { FalconError } from '../lib/errors.js';

const pattern = /^([01]?\d|2[0-3]):([0-5]\d) ?(?:Z|UTC|([+-])(0\d|1[0-4])(?::?([0-5]\d))?)?$/i;

/** Returns milliseconds after midnight UTC. Errors: USAGE. */
export function parseTimeOfDay(text: string, option: string): number {
  const [, hours, minutes, sign, zoneHours, zoneMinutes] = pattern.exec(text.trim()) ?? [];
  if (hours === undefined)
    throw new FalconError(
      'USAGE',
      `${option} must be a time of day, such as 02:30 or 02:30+01:00, not ${JSON.stringify(text)}`,
    );
  const offsetMs = (sign === '-' ? -1 : 1) * millisecondsOf(zoneHours, zoneMinutes);
  return (millisecondsOf(hours, minutes) - offsetMs + dayMs) % dayMs;
}

function millisecondsOf(hours = '0', minutes = '0'): number {
  return (Number(hours) * 60 + Number(minutes)) * 60_000;
}

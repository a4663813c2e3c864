/** A guest's usage, in words. */
import { type GuestUsage, usageTotals } from '../../lib/guest-usage.js';
import { oneLine } from '../../lib/one-line.js';
import { formatBytes, formatDuration } from '../../lib/units.js';

/** `node`: the host that has counted. */
export function usageLines(usage: GuestUsage, node: string): string[] {
  const { cpuMs, readBytes, writtenBytes, receivedBytes, sentBytes } = usageTotals(usage);
  const addresses = (usage.addresses ?? []).map((one) => `${one.address}/${one.prefix} (${one.interface})`);
  const guest = [`up ${formatDuration(usage.uptimeMs)}`, ...addresses];
  const counters = [
    `CPU ${formatDuration(cpuMs)}`,
    ...(usage.disks.length === 0
      ? []
      : [`disks ${formatBytes(readBytes)} read, ${formatBytes(writtenBytes)} written`]),
    `network ${formatBytes(receivedBytes)} received, ${formatBytes(sentBytes)} sent`,
  ];
  return [
    ...(guest.length === 0 ? [] : [oneLine(`guest: ${guest.join(', ')}`)]),
    `usage on ${node}: ${counters.join('; ')}`,
  ];
}

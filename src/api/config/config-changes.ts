/** How each setting of a running cluster can be changed. */
import { hasStream } from './backups.js';
import type { ClusterConfig } from './config.js';
import { isRecord } from '../schema.js';
import { timeoutNames, timeoutOf } from './timeouts.js';

export const reaches = ['now', 'live', 'log', 'restart', 'together', 'command'] as const;

/**
 * How a change takes effect:
 * - now: no running process reads the setting.
 * - live: running replicas reread it on request.
 * - log: all members apply it together, through the log.
 * - restart: each replica reads it at its start, independently of the others.
 * - together: votes, leases or resyncs depend on it, so it must always be equal on all members.
 * - command: it has its own command, which goes through the log or to all members.
 */
export type Reach = (typeof reaches)[number];

export interface Change {
  /** As errors name it: `nodes[1].bridges`. */
  readonly path: string;
  readonly reach: Reach;
  /** The command, or why. */
  readonly remark: string;
}

const together = 'all members must have the same';
const atStart = 'a replica reads it when it starts';

/** The first pattern that matches a path applies. */
const table: readonly (readonly [pattern: RegExp, reach: Reach, remark: string])[] = [
  [/^(version|cluster|fleet)$/, 'command', 'it is what the cluster is'],
  [/^(nodes|membership)$/, 'command', 'falcon member add and remove change the members'],
  [/^nodes\[\d+\]\.(name|vm)$/, 'command', 'members stay who they are'],
  [/^nodes\[\d+\]\.(incarnation|netns)$/, 'command', 'falcon member replace moves a member'],
  [/^nodes\[\d+\]\.(address|port)$/, 'restart', atStart],
  [/^nodes\[\d+\]\.fallbacks$/, 'live', 'the replicas take it while they run'],
  [/^vm\.disks$/, 'command', 'falcon disk resize, add and remove change the disks'],
  [
    /^nodes\[\d+\]\.storage$/,
    'together',
    'falcon disk move moves the disks of a running VM; this edit does not',
  ],
  [/^(vmName|nodes\[\d+\]\.ssh)$/, 'now', ''],
  [/^vm\.(port|name)$/, 'now', ''],
  [/^nodes\[\d+\]\.(rdma|disks|bridges|priority|fallbackMbit)$/, 'restart', atStart],
  [/^(poll|verbs|lan|metrics|placement)$/, 'restart', atStart],
  [/^log\.(memoryBytes|segmentBytes|retainBytes)$/, 'restart', atStart],
  [/^guard\./, 'restart', atStart],
  [/^timeouts\.(daemonStartMs|servingMs)$/, 'now', ''],
  [/^timeouts\.(?!reportMs$)/, 'restart', atStart],
  [/^timing\.(retryMs|stallMs)$/, 'restart', atStart],
  [/^(timing\.|durability$)/, 'log', 'all members apply it together'],
  [/^output\.(compareEvery|checkMs|waitMs|primaryDiverged|whenUnprotected)$/, 'restart', atStart],
  [
    /^vm\.(qemu|kernel|initrd|append|tap|ready|readyAfterMs|readyTimeoutMs|quorumReadyWaitMs|onPoweroff|backups)$/,
    'restart',
    atStart,
  ],
  // The rest is compared in the hellos, or defines the guests.
  [/./, 'together', together],
];

/** Paths that are compared as one value, because all their parts change in the same way. */
const whole =
  /^((nodes\[\d+\]|vm|timing|timeouts|log|output|guard)\.\w+|(?!(nodes|vm|timing|timeouts|log|output|guard)$)\w+)$/;

/** In the order of the file. */
export function changesOf(before: ClusterConfig, after: ClusterConfig): Change[] {
  return pathsThatDiffer(comparable(before), comparable(after), '').map((path) => {
    const isCompared =
      (path === 'vm.disks' && keepsDisks(before, after)) ||
      (path === 'vm.backups' && hasStream(before) !== hasStream(after));
    if (isCompared) return { path, reach: 'together', remark: together };
    const [, reach, remark] = table.find(([pattern]) => pattern.test(path))!;
    return { path, reach, remark };
  });
}

/** Whether `after` begins with the disks of `before`, apart from those that `falcon disk remove` has removed. */
function keepsDisks({ vm: before }: ClusterConfig, { vm: after }: ClusterConfig): boolean {
  if (before.kind !== 'qemu' || after.kind !== 'qemu') return false;
  const kept = before.disks.filter(({ name }) => after.removedDisks?.includes(name) !== true);
  return JSON.stringify(after.disks.slice(0, kept.length)) === JSON.stringify(kept);
}

/** Each host lists the former members that it has known. */
function comparable(config: ClusterConfig): ClusterConfig {
  return {
    ...config,
    nodes: config.nodes.map((node) => ({ ...node, fallbacks: node.fallbacks ?? [] })),
    membership: config.membership && { ...config.membership, former: [] },
    timeouts: Object.fromEntries(timeoutNames.map((name) => [name, timeoutOf(config, name)])),
  };
}

function pathsThatDiffer(a: unknown, b: unknown, path: string): string[] {
  if (JSON.stringify(a) === JSON.stringify(b)) return [];
  if (path !== '' && whole.test(path)) return [path];
  if (Array.isArray(a) && Array.isArray(b) && a.length === b.length)
    return a.flatMap((item, i) => pathsThatDiffer(item, b[i], `${path}[${i}]`));
  if (!isRecord(a) || !isRecord(b)) return [path];
  const keys = new Set([...Object.keys(a), ...Object.keys(b)]);
  return [...keys].flatMap((key) => pathsThatDiffer(a[key], b[key], path === '' ? key : `${path}.${key}`));
}

/** How far a standby lags, from what its hosts have stored. No daemon runs there. */
import type { StatusRow } from '../../api/admin/status.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { falconCommand } from '../../lib/shell.js';
import { formatDuration } from '../../lib/units.js';
import { unreachedReason } from '../replicas.js';

export interface StandbyStatus {
  /** The repository that it follows. */
  readonly from: string;
  /** When the newest point on any host was taken, in ISO 8601: a promotion boots that one. null: there is none. */
  readonly pointAt: string | null;
  readonly lagSeconds: number | null;
  /** The members that have disks. `pointAt` null: no point yet, or the host is not reachable. */
  readonly hosts: readonly { readonly node: string; readonly pointAt: string | null }[];
}

/** null: no host that can be reached is a standby. A host that `rows` shows to be unreachable is not asked again. */
export async function readStandby(
  { config, host }: OpenCluster,
  rows: readonly StatusRow[] = [],
): Promise<StandbyStatus | null> {
  const away = rows.filter((row) => unreachedReason(row) !== null).map(({ node }) => node);
  const asked = await Promise.allSettled(
    config.nodes.map(async ({ name }) => (away.includes(name) ? null : (await host(name).targets()).standby)),
  );
  const records = asked.map((one) => (one.status === 'fulfilled' ? one.value : null));
  const hosts = config.nodes.flatMap(({ name, vm }, at) =>
    vm ? [{ node: name, pointAt: records[at]?.point?.at ?? null }] : [],
  );
  const pointAt =
    hosts
      .flatMap((one) => one.pointAt ?? [])
      .sort()
      .at(-1) ?? null;
  const record = records.find((one) => one?.point?.at === pointAt) ?? records.find((one) => one !== null);
  if (record == null) return null;
  const lagSeconds =
    pointAt === null ? null : Math.max(0, Math.round((Date.now() - Date.parse(pointAt)) / 1000));
  return { from: record.from, pointAt, lagSeconds, hosts };
}

export function standbyText({ from, pointAt, lagSeconds, hosts }: StandbyStatus): string {
  if (pointAt === null) return `it is a standby of ${from}, and has no point yet`;
  const behind = hosts
    .filter((one) => one.pointAt !== pointAt)
    .map(({ node }) => `; ${node} is behind or unreachable`);
  const lag = formatDuration(1000 * (lagSeconds ?? 0));
  return `it is a standby of ${from}, with a lag of ${lag} (the point of ${pointAt.replace(/\.\d+/, '')})${behind.join('')}`;
}

/** For a site that has been replaced. */
export function failbackText(directory: string, repository: string): string {
  const [down, standby] = [
    falconCommand('down', directory),
    falconCommand('standby', directory, '--from', repository),
  ];
  return `fail back, make this site the standby: ${down} && ${standby}`;
}

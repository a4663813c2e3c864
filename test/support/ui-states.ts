/** Every state of a VM, as `falcon ui` derives it from what its replicas answer. No guest has to run. */
import { parseConfig } from '../../src/api/config/config.js';
import type { ReplicaStatus, StatusRow } from '../../src/api/admin/status.js';
import type { Host } from '../../src/hosts/host.js';
import { examineHealth } from '../../src/operations/observe/health.js';
import type { VmView } from '../../src/ui/schemas.js';
import { vmView } from '../../src/ui/vm-view.js';
import { sampleUsage } from './usage.js';
import { rowsOf, type Situation } from './verdicts.js';

export const packageVersion = '0.4.0+20270104211500+qemu10.0.2+ds-2+deb13u1+qemu7.2+dfsg-7+deb12u18';

const hourMs = 3_600_000;
const errors = {
  dead: { code: 'HOST_UNREACHABLE', message: 'ssh: connect to host: No route to host' },
  keyless: { code: 'HOST_UNREACHABLE', message: 'Permission denied (publickey)' },
  stopped: { code: 'DAEMON_UNREACHABLE', message: 'no daemon listens on its socket' },
} as const;

export interface Scene extends Situation {
  /** The hosts that do not answer here. */
  readonly silent?: Readonly<Record<string, keyof typeof errors>>;
  /** Their guests have outlived their daemons. */
  readonly orphans?: readonly string[];
  /** The last event of each journal. */
  readonly lastEvent?: 'stop' | 'start';
  readonly isStandby?: boolean;
  /** Replaces fields of each status. */
  readonly status?: object;
}

const bothGone = { h2: 'unreachable', h3: 'unreachable' } as const;
const allStopped = { h1: 'stopped', h2: 'stopped', h3: 'stopped' } as const;
const noGuests = { h1: 'no-guest', h2: 'no-guest' } as const;
const h2Dead = { tolerated: 0, standings: { h2: 'unreachable' }, silent: { h2: 'dead' } } as const;
const resync = {
  role: 'source',
  peer: 'h2',
  progress: { bytes: 2 ** 31, ofBytes: 10 * 2 ** 30, leftMs: 95_000 },
};

/** h1 and h2 are servers, and h3 is their witness. */
export const scenes = {
  protected: {},
  'no-schedule': { status: { schedule: undefined } },
  'backup-failed': { status: { schedule: scheduleOf('failed') } },
  keyless: { silent: { h1: 'keyless', h2: 'keyless' } },
  degraded: { designed: 2, standings: { h3: 'unreachable' }, silent: { h3: 'stopped' } },
  unprotected: h2Dead,
  syncing: { tolerated: 0, standings: { h2: 'syncing' }, status: { sync: { active: resync } } },
  failover: { ...h2Dead, outage: 'failover' },
  booting: { tolerated: 0, outage: 'booting', standings: { h2: 'no-guest' } },
  held: { ...h2Dead, outage: 'held' },
  waiting: {
    ...h2Dead,
    outage: 'waiting',
    standings: { h1: 'no-guest', h2: 'unreachable' },
    status: { bootWait: { members: [{ name: 'h2' }] } },
  },
  'no-majority': { primary: null, standings: bothGone, silent: { h2: 'dead', h3: 'dead' } },
  'witness-alone': {
    primary: null,
    standings: { h1: 'unreachable', h2: 'unreachable' },
    silent: { h1: 'dead', h2: 'dead' },
  },
  orphaned: { silent: allStopped, orphans: ['h1'] },
  crashed: { silent: allStopped },
  'powered-off': { tolerated: 0, outage: 'stopped', standings: noGuests },
  stopped: { silent: allStopped, lastEvent: 'stop' },
  standby: { silent: allStopped, isStandby: true },
  unknown: { silent: { h1: 'keyless', h2: 'keyless', h3: 'dead' } },
} as const satisfies Record<string, Scene>;

const config = parseConfig({
  ...{ version: 1, cluster: 'shop-0a1b2c3d', lan: 'learn', fabric: 'tcp' },
  nodes: [1, 2, 3].map((i) => ({
    ...{ name: `h${i}`, address: `10.0.0.${i}`, ssh: `root@h${i}` },
    ...(i === 3 ? { vm: false } : { bridges: ['br0'] }),
  })),
  vm: {
    ...{
      kind: 'qemu',
      name: 'shop',
      address: '192.0.2.10',
      cpus: 4,
      memoryMiB: 8192,
      firmware: 'bios',
    },
    disks: [
      { name: 'disk0', sizeMiB: 40 * 1024 },
      { name: 'data', sizeMiB: 500 * 1024, bus: 'virtio-scsi' },
    ],
    hardware: { display: 'vga', cdroms: [{ name: 'cdrom0' }] },
  },
});

function scheduleOf(state: 'ok' | 'failed'): object {
  const ago = (hours: number): string => new Date(Date.now() - hours * hourMs).toISOString();
  const ok = state === 'ok';
  return {
    ...{ state, everyMs: 24 * hourMs, target: 'vault:/backups/shop', keepDaily: 7, keepWeekly: 4 },
    ...{ accepted: true, runningSince: null, dueAt: ago(-20.5), succeededAt: ago(ok ? 3.5 : 27.5) },
    last: {
      startedAt: ago(3.5),
      ok,
      detail: ok ? 'incremental backup, file-system consistent' : 'no space left on vault',
    },
  };
}

function statusesOf(scene: Scene): ReplicaStatus[] {
  return rowsOf({ ...scene, standings: { h3: 'witness', ...scene.standings } }).map((row) => ({
    ...row,
    ...{
      version: packageVersion,
      uptimeMs: 300 * hourMs,
      commitOp: 26_472,
      lagOps: 0,
      schedule: scheduleOf('ok'),
    },
    ...(row.node === 'h1' && { guest: { state: 'ready', newest: true } }),
    ...(row.node === 'h2' && { guest: { state: 'ready', passive: true } }),
    ...(row.node === 'h3' && { role: 'witness', guest: { state: 'none' } }),
    ...(row.role === 'primary' && (scene.outage ?? 'held') === 'held' && { usage: sampleUsage }),
    ...scene.status,
  })) as ReplicaStatus[];
}

export async function viewOf(scene: Scene, name = 'shop'): Promise<VmView> {
  const statuses = statusesOf(scene);
  const rows = statuses.map((status): StatusRow => {
    const silence = scene.silent?.[status.node];
    return silence === undefined ? status : { node: status.node, error: errors[silence], ended: null };
  });
  const { protection: verdict = null, usage } = statuses.find(({ role }) => role === 'primary') ?? {};
  const point = { at: new Date(Date.now() - 12 * 60_000).toISOString() };
  const standby = scene.isStandby === true ? { from: 'vault:/backups/shop', point } : null;
  const host = (node: string): Host =>
    ({
      ask: async () => ({ verdict, usage }),
      fate: async () => ({ running: false, ended: null, orphan: scene.orphans?.includes(node) }),
      targets: async () => ({ standby }),
      journal: async () => [{ decision: scene.lastEvent ?? 'start', severity: 'corrected' }],
    }) as unknown as Host;
  const directory = `/var/lib/falcon/${name}-0a1b2c3d`;
  const examination = await examineHealth({ directory, config, host }, rows);
  return vmView({ id: name, cluster: name, name, directory }, { config, rows, ...examination });
}

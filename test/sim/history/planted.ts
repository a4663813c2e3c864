/**
 * Faults that earlier releases had. Each replaces an expression of the real code while its history runs, whose last step must
 * then show the harm.
 */
export interface Plant {
  /** Below src. */
  readonly module: string;
  /** As compiled. It must occur exactly once. */
  readonly real: string;
  readonly faulty: string;
  readonly steps: string;
  readonly harm: RegExp;
}

const standby = 'a schedule vault, b standby vault';

export const plants: Readonly<Record<string, Plant>> = {
  '--continue resets the retention': {
    module: 'operations/archive/schedule',
    real: 'retention ?? (hasPoints ? null : (own ?? { keepDaily, keepWeekly }))',
    faulty: '{ keepDaily, keepWeekly }',
    steps: 'a schedule vault 30, b standby vault, b promote, b schedule off, b schedule vault continue',
    harm: /retention of vault/,
  },
  'the first site boots beside the promoted one': {
    module: 'daemon/archive/owner-watch',
    real: 'this.waitsUntil > 0 && machine !== null',
    faulty: 'false',
    steps: `${standby}, a lose, b promote, a return`,
    harm: /whether a serves/,
  },
  'a promotion leaves the repository to the first site': {
    module: 'operations/archive/repository-status',
    real: 'cluster !== undefined && take !== undefined',
    faulty: 'false',
    steps: `${standby}, b promote`,
    harm: /owner of vault/,
  },
  'a revert starts a site that was replaced': {
    module: 'operations/revert/revert',
    real: 'refuseReplaced(place)',
    faulty: 'null',
    steps: `${standby}, b promote, a revert 0 no-undo`,
    harm: /had to fail|new points|wrong data/,
  },
  'a promotion boots an old point': {
    module: 'operations/revert/promote',
    real: 'newest === undefined || before.some((name) => name > newest && !names.includes(name))',
    faulty: 'true',
    steps: `${standby}, a write, a backup, b promote`,
    harm: /wrong data/,
  },
  'a standby stops following at a new disk': {
    module: 'operations/revert/point-update',
    real: 'saved.mac !== vm.mac',
    faulty: 'saved.disks.length !== vm.disks.length',
    steps: `${standby}, a disk add, a backup, b standby`,
    harm: /the standby refuses/,
  },
  'a standby without a server reports success': {
    module: 'operations/revert/standby',
    real: 'serversAmong(members).length === 0',
    faulty: 'false',
    steps: `${standby}, b lose h1, b lose h2, b standby`,
    harm: /had to fail/,
  },
  'a server that was away keeps the old size of a disk': {
    module: 'api/directory/disk-layout',
    real: 'mergeRecords(known, { ...emptyRecord, ...layout })',
    faulty: 'mergeRecords(known, { ...emptyRecord, ...layout, disks: [] })',
    steps: `${standby}, b lose h2, a disk resize, a backup, b promote, b return h2, b boot`,
    harm: /size/,
  },
  'a revert ends without a point': {
    module: 'operations/revert/closing-points',
    real: 'this.missing.set(repository, outlook)',
    faulty: 'null',
    steps: 'a schedule vault, a write, a revert 0',
    harm: /new points in vault/,
  },
  'a revert that is killed leaves the discarded data as the newest point': {
    module: 'operations/revert/revert',
    real: 'job.closing.owe(newest, held)',
    faulty: 'null',
    steps: 'a schedule vault, a write, a revert 0 killed',
    harm: /discarded/,
  },
  'a point that a revert could not store is not made up for': {
    module: 'daemon/archive/scheduler',
    real: 'owesBackup(order, later(backupRun, this.outcome))',
    faulty: 'false',
    steps: 'a snapshot one, a write, a schedule share, share lose, a revert 0 killed, share return, a boot',
    harm: /discarded/,
  },
  'a revert takes a name although a repository is away': {
    module: 'operations/archive/vm-points',
    real: 'doubt === undefined || choice === point.report.name',
    faulty: 'true',
    steps: 'a snapshot one, a write, a schedule share, share lose, a revert one',
    harm: /had to fail|wrong data|lacks/,
  },
  'a name is given twice': {
    module: 'operations/archive/vm-points',
    real: 'points.find(({ report }) => report.label === name)',
    faulty: 'undefined',
    steps: 'a snapshot one, a schedule share, a snapshot one',
    harm: /had to fail/,
  },
  'a revert ignores a pending disk': {
    module: 'operations/revert/disk-plan',
    real: 'pending && pendingAfter(present, pending, after)',
    faulty: 'pending',
    steps: 'a schedule share, a disk pending, a revert 0 no-undo',
    harm: /disks of/,
  },
  'a snapshot is stored on one server': {
    module: 'operations/archive/snapshot',
    real: '!isOwnRepository(place, target)',
    faulty: 'true',
    steps: 'a snapshot one',
    harm: /h2 of a lacks/,
  },
  'a schedule hides the earlier snapshots': {
    module: 'operations/archive/vm-points',
    real: 'lists.length === 1 ? lists[0] : lists.flat().sort((a, b) => timeOf(a) - timeOf(b))',
    faulty: 'lists.at(-1) ?? []',
    steps: 'a snapshot one, a schedule share',
    harm: /list of a/,
  },
};

/** The title of the fault that is active; null: none is. */
export const planted: { title: string | null } = { title: null };

/** For a module that is loaded. */
export function withPlants(url: string, source: string): string {
  const own = Object.entries(plants).filter(([, { module }]) => url.endsWith(`/dist/src/${module}.js`));
  if (own.length === 0) return source;
  const changed = own.reduce((text, [title, { module, real, faulty }]) => {
    const parts = text.split(real);
    if (parts.length !== 2)
      throw new Error(`${module} has ${real} ${parts.length - 1} times; see ${import.meta.url}`);
    return parts.join(`(plantedFault.title === ${JSON.stringify(title)} ? (${faulty}) : (${real}))`);
  }, source);
  return `import { planted as plantedFault } from '${import.meta.url}';${changed}`;
}

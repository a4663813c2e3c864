/** Gives a stopped cluster the disks of a point. Reverts and standbys differ only in the members that they update. */
import { idOf } from '../../api/config/membership.js';
import { withLayout } from '../../api/directory/disk-layout.js';
import { onReplicas, type OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, type FalconError } from '../../lib/errors.js';
import type { PointReader } from '../archive/point-reader.js';
import type { Work } from '../archive/work.js';
import { replicaUsing, updateOwnConfig } from '../config-update.js';
import { type DiskPlan, layoutOf, planDisks, readLayouts } from './disk-plan.js';
import { type Member, onEach, serversAmong } from './members.js';
import { newBranchId, PointUpdate, type Source, sourceOf, type Target } from './point-update.js';

export type HeldMember = Member & Target;

export interface HeldCluster {
  readonly held: readonly HeldMember[];
  /** Of the members that could not be held, by their names. */
  readonly failures: ReadonlyMap<string, FalconError>;
}

/** Keeps the members' daemons from starting, and recovers their disks. */
export async function holdMembers(members: readonly Member[]): Promise<HeldCluster> {
  const failures = new Map<string, FalconError>();
  const held = await onEach(members, (member) =>
    member.link.call('hold').then(
      (held) => [{ ...member, held }],
      (error: unknown) => (failures.set(member.name, asFalconError(error)), []),
    ),
  );
  return { held: held.flat(), failures };
}

/** Errors: those of planDisks and PointReader. */
export async function planUpdate(
  place: OpenCluster,
  members: readonly Member[],
  point: PointReader,
): Promise<{ plan: DiskPlan; source: Source }> {
  const plan = planDisks(place, await readLayouts(place, members), point.manifest.vm);
  return { plan, source: await sourceOf(point, plan) };
}

/**
 * After a commit: gives the layout to `members`, whose images were not updated, and to the operator's directory. Returns the
 * failures. Such a member gets it from the others when it starts.
 */
export async function spreadLayout(
  place: OpenCluster,
  { layout }: DiskPlan,
  members: readonly Member[],
): Promise<FalconError[]> {
  const failures = await onEach(members, ({ link }) =>
    link.call('setLayout', layout).then(() => [], asFalconError),
  );
  if (replicaUsing(place) === undefined)
    await updateOwnConfig(place.directory, (config) => withLayout(onReplicas(place, config), layout));
  return failures.flat();
}

/**
 * Updates the servers `due` of a standby, each by itself. One that fails keeps its point, and the disks that go with it.
 * Errors: those of planUpdate, and the first failure if no member can be held.
 */
export async function updateEach(
  place: OpenCluster,
  members: readonly Member[],
  due: readonly Member[],
  { point, work }: { readonly point: PointReader; readonly work: Work },
): Promise<{ update: PointUpdate; source: Source }> {
  const { held, failures } = await holdMembers(members);
  if (held.length === 0) throw [...failures.values()][0]!;
  const { plan, source } = await planUpdate(place, held, point);
  const isDue = ({ name }: Member): boolean => due.some((one) => one.name === name);
  const update = new PointUpdate(source, newBranchId());
  for (const [name, error] of failures)
    if (due.some((one) => one.name === name)) update.failures.set(name, error);
  await update.stage(held.filter(isDue), work);
  await update.commit(null, held.filter(isDue));
  if (serversAmong(members).some(({ name }) => !update.failures.has(name))) {
    const others = held.filter((member) => !isDue(member));
    for (const error of await spreadLayout(place, plan, others)) update.failures.set(error.node!, error);
  }
  return { update, source };
}

/** The next boot is from the disks of `chosen`, and waits for it. `members`: a majority that is held. Errors: those of DiskLink. */
export async function bootOnlyFrom(
  place: OpenCluster,
  members: readonly Member[],
  chosen: Member,
): Promise<void> {
  const states = await onEach(members, ({ link }) => link.call('open'));
  const term = {
    servedView: Math.max(1, ...states.map(({ servedView }) => servedView)),
    count: 1 + Math.max(...states.map(({ count }) => count)),
  };
  await onEach(members, ({ link }) => link.call('choose', idOf(place.config, chosen.name), term));
}

/** The members of a standby may hold points with different disks. All follow those of `chosen`. Errors: those of DiskLink. */
export async function leadLayout(
  place: OpenCluster,
  members: readonly Member[],
  chosen: Member,
): Promise<void> {
  const layouts = await readLayouts(place, members);
  await chosen.link.call('setLayout', layoutOf(layouts[members.indexOf(chosen)]!, layouts));
}

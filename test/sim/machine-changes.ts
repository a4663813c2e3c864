/**
 * Changes of the running VM's machine, with a member that crashes at a chosen step and one that is away throughout.
 * Afterwards all members have the change or none has. Meanwhile no backup counts that lacks what the guest has seen.
 */
import { hasMember } from '../../src/guest/in-sync.js';
import { assert } from '../../src/lib/assert.js';
import { crash } from './daemon-faults.js';
import { driveName } from './devices.js';
import type { Drill } from './drill.js';
import { guestRuns, isPassive, sessionsOf, verdictOf } from './engine.js';
import { operations } from './operations.js';
import type { SimNode } from './world.js';

interface Change {
  /** Commits it. */
  order(primary: SimNode, name: string): Promise<unknown>;
  isRecorded(node: SimNode, name: string): boolean;
  has(node: SimNode, name: string): boolean;
}

const changes = {
  medium: {
    order: ({ engine }, image) =>
      engine!.vm.admin.media.change(
        () => ({ drives: [{ name: driveName, image, label: '' }] }),
        engine!.core.status.view,
      ),
    isRecorded: ({ record }, image) => record?.media?.drives[0]?.image === image,
    has: ({ guest }, image) => guest?.devices.state.drives[0]?.image === image,
  },
  'hot-plug': {
    order: ({ engine }, id) =>
      engine!.vm.admin.shape.hotPlug({ current: { id, spec: '' }, next: null }, engine!.core.status.view),
    isRecorded: ({ record }, id) => record?.shape?.current.id === id,
    has: ({ guest }, id) => guest?.devices.shape === id,
  },
} as const satisfies Record<string, Change>;

export const changeNames = Object.keys(changes) as (keyof typeof changes)[];
export const crashKinds = ['host', 'daemon'] as const;

export interface MachineEpisode {
  readonly change: keyof typeof changes;
  /** Members are numbered from the primary, which is 0. A step is any change of what `describe` shows. */
  readonly crash?: {
    readonly step: number;
    readonly member: number;
    readonly kind: (typeof crashKinds)[number];
  };
  readonly away?: number;
  /** Called with the number of steps that were reached. */
  readonly onSteps?: (steps: number) => void;
}

function describe(node: SimNode, change: Change, name: string): string {
  const { engine, machine } = node;
  const { media, shape } = engine?.vm.record.current ?? {};
  return JSON.stringify([
    ...[node.alive, engine?.role, engine?.vm.guest.state.phase, isPassive(node), sessionsOf(node)?.inSession],
    ...[media?.count, shape?.count, change.isRecorded(node, name), change.has(node, name)],
    ...[
      machine.configured,
      node.guest?.devices.state.unplugged,
      engine?.vm.roster.survey().own.report?.restarts,
    ],
  ]);
}

function checkCounted(drill: Drill, change: Change, name: string): void {
  const { server } = drill.judge;
  if (server === null || !change.has(server, name) || !server.seen.gateOpen) return;
  for (const { node, standing } of verdictOf(server)?.members ?? []) {
    const member = drill.world.nodes[node]!;
    assert(
      standing !== 'in-sync' || !guestRuns(member) || change.has(member, name),
      `a member whose machine differs does not count: ${node} lacks what ${server.id} has`,
    );
    const isFed = hasMember(drill.world.progress(server).stream.fed, node);
    assert(
      !isFed || !isPassive(member) || change.has(member, name),
      `the stream to ${node} crosses a change`,
    );
  }
}

export async function changeMachine(drill: Drill, episode: MachineEpisode): Promise<void> {
  const { world, judge } = drill;
  const change: Change = changes[episode.change];
  const name = drill.random.uint32().toString(16).padStart(64, '0');
  // The guest of another member has chosen other sequence numbers, so its connections are translated.
  if (world.options.backups === 'active') await operations.transfer(drill).then(() => drill.recover());
  // A primary that an earlier fault has stalled may still hand over, and the order would then fail.
  await drill.outlastDiskErrors();
  const primary = await drill.primary();
  const members = [primary, ...world.seated.filter((node) => node !== primary)];
  const away = episode.away === undefined ? undefined : members[episode.away];
  judge.expectIncremental(null);
  judge.expectProtection(episode.change === 'medium' ? 'a change of the medium' : null);
  if (away !== undefined) {
    drill.killSilently(away);
    await drill.pass(300);
  }
  const present = members.filter((node) => node !== away);
  const isDone = (): boolean =>
    judge.server !== null &&
    present.every(
      (node) =>
        node.alive &&
        !node.machine.restarts &&
        node.record?.shape?.hotPlug?.isComplete !== false &&
        (node.guest === null ||
          (guestRuns(node) && change.has(node, name) === change.isRecorded(node, name))) &&
        change.isRecorded(node, name) === change.has(judge.server!, name),
    );
  let isOrdered = false;
  void change.order(primary, name).then(() => (isOrdered = true));
  let [steps, last] = [0, ''];
  await drill.until('the change is not made', () => {
    checkCounted(drill, change, name);
    const now = present.map((node) => describe(node, change, name)).join();
    if (now !== last) steps++;
    last = now;
    return steps > (episode.crash?.step ?? Infinity) || (isOrdered && isDone());
  });
  episode.onSteps?.(steps);
  if (episode.crash === undefined)
    assert(change.has(judge.server!, name), 'the change is lost without a fault');
  else await crashMember(drill, members[episode.crash.member]!, episode.crash.kind, away);
  await drill.until(
    'the members do not agree on the change',
    () => (checkCounted(drill, change, name), isDone()),
  );
  if (away === undefined) return;
  present.push(away);
  drill.start(away);
  await drill.until(
    'the member that was away does not follow',
    () => (checkCounted(drill, change, name), isDone()),
  );
}

/** It returns after a while. The boot may end only with the host of a guest that the verdict calls unprotected. */
async function crashMember(
  drill: Drill,
  node: SimNode,
  kind: (typeof crashKinds)[number],
  away: SimNode | undefined,
): Promise<void> {
  const { world, judge, random } = drill;
  if (node === away) return;
  const isMarked = (node.guest ?? node.orphan)?.mark != null;
  if (kind === 'host' && drill.tolerated === 0 && (isMarked || node === judge.server)) judge.allowBoot();
  drill.restarts.cancel(node);
  if (node.alive && kind === 'host') drill.killSilently(node);
  else if (node.alive) crash(drill, [node]);
  else if (kind === 'host') world.endOrphan(node);
  drill.fault();
  await drill.pass(random.below(random.pick([20, 400])));
  drill.start(node);
}

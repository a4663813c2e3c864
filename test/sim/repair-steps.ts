/** The steps of an active backup's repair (native/plane/repair/repairs.h), at which a host can be killed. */
import type { Drill } from './drill.js';
import { guestIsBusy, isRepaired } from './engine.js';
import { type StreamStep, watchFor } from './stream-steps.js';
import type { SimNode } from './world.js';

// In the order of the enumerations.
const sourceSteps = [
  'idle',
  'ordered',
  'reported',
  'admitted',
  'copying',
  'asked',
  'reading',
  'encoding',
  'streaming',
  'closing',
] as const;
const targetSteps = ['idle', 'asked', 'refusing', 'digesting', 'reporting', 'receiving', 'settling'] as const;

interface Moment {
  readonly source: (typeof sourceSteps)[number] | undefined;
  readonly target: (typeof targetSteps)[number] | undefined;
  readonly primary: SimNode;
  readonly backup: SimNode;
  readonly drill: Drill;
  /** Half of the time for reaching the step has passed. */
  readonly isLate: boolean;
}

const holds = ({ primary, backup }: Moment): boolean => backup.seen.stamp === primary.seen.stamp;
const activates = ({ target, backup }: Moment): boolean =>
  target === 'idle' && isRepaired(backup) && guestIsBusy(backup);

const needsPrediction = 'further checkpoints follow';

const moments: Record<string, (moment: Moment) => boolean> = {
  ordered: ({ source, target }) => source === 'ordered' && target === 'idle',
  'the backup pauses': ({ target }) => target === 'asked',
  'the backup reads its pages': ({ target }) => target === 'digesting',
  'the report is on its way': ({ source, target }) => source === 'ordered' && target === 'receiving',
  'the checkpoint is requested': ({ source }) => source === 'asked',
  // Where further checkpoints follow, the last one may always arrive before the source closes.
  'the checkpoint is on its way': (moment) =>
    (moment.source === 'closing' || (moment.isLate && moment.source === 'streaming')) && !holds(moment),
  'the backup holds the checkpoint': (moment) =>
    moment.source === 'closing' && moment.target === 'receiving' && holds(moment),
  [needsPrediction]: (moment) => moment.source === 'streaming' && holds(moment),
  'the backup writes its disk': ({ target }) => target === 'settling',
  'the backup loads its devices': (moment) => activates(moment) && moment.backup.guest!.hasCommands,
  'the backup replays': (moment) =>
    activates(moment) && moment.drill.world.progress(moment.backup).guest === 'running',
};

function repairStep(name: string, isReached: (moment: Moment) => boolean): StreamStep {
  return {
    name: `repair: ${name}`,
    world: { backups: 'active' },
    async reach(drill) {
      const { ledger, world, judge } = drill;
      const { drawnShare } = ledger;
      ledger.drawnShare = Math.max(drawnShare, 0.3);
      ledger.resume();
      if (name === needsPrediction) {
        // An earlier episode may have left the connections untranslated, and nothing is predicted for those.
        await drill.until('clients are not served', () => ledger.idle);
        ledger.reconnect();
      }
      const lateAtMs = drill.nowMs + drill.patienceMs / 2;
      const found = await watchFor(drill, name, () => {
        const primary = judge.server;
        const hasRepaired = drill.checkers.passive.repairs > 0;
        if (primary === null || drill.tolerated === 0 || !hasRepaired) return undefined;
        return drill.backups.find((backup) => {
          const { source, target } = world.sim.repairSteps(primary.id, backup.id);
          return isReached({
            source: sourceSteps[source],
            target: targetSteps[target],
            primary,
            backup,
            drill,
            isLate: drill.nowMs > lateAtMs,
          });
        });
      });
      ledger.drawnShare = drawnShare;
      return found;
    },
  };
}

export const repairSteps: readonly StreamStep[] = Object.entries(moments).map(([name, isReached]) =>
  repairStep(name, isReached),
);

/** Tells the consensus core the members' ranks in its own terms: who may lead, and who lets others stand first. */
import type { Event, Milliseconds, NodeId } from '../../consensus/types.js';
import type { RankedMember } from '../../guest/rank.js';
import type { GuestCondition } from '../../wire/engine-mail.js';
import { isHere, successors } from './roster.js';
import type { Survey } from './roster.js';

const handicaps: readonly GuestCondition[] = ['diverged', 'lagging', 'host-degraded', 'reserved'];

export class GuestNews {
  private readonly step: (event: Event) => void;
  private readonly told = new Map<NodeId | 'own' | 'doubt', boolean | null>();

  constructor(step: (event: Event) => void) {
    this.step = step;
  }

  /** `binding`: this replica leads, and has read its log up to its view. `targets`: of its sessions. */
  tell(now: Milliseconds, survey: Survey, binding: boolean, targets: readonly NodeId[]): void {
    const { own, others, succession } = survey;
    const here = isHere(survey);
    if (this.isNews('own', here)) this.step({ type: 'guest', now, whole: here });
    const doubtful = handicaps.some((one) => own.report?.conditions.includes(one));
    if (this.isNews('doubt', doubtful)) this.step({ type: 'doubt', now, doubtful });
    const heir = binding && 'node' in succession ? succession.node : null;
    const idle = successors(survey).some(({ node }) => !targets.includes(node));
    for (const member of others) {
      const { node } = member;
      // While it receives a checkpoint, another member is the better target of a hand-over.
      const whole = targets.includes(node) && idle ? null : node === heir || mayLead(member, survey);
      if (this.isNews(node, whole)) this.step({ type: 'peer-guest', now, node, whole });
    }
  }

  private isNews(about: NodeId | 'own' | 'doubt', value: boolean | null): boolean {
    const before = this.told.get(about);
    this.told.set(about, value);
    return before !== value;
  }
}

/** null: not now, and its log is not to be restarted, which would end a guest that may be the last. */
function mayLead({ rank, report }: RankedMember, { succession }: Survey): boolean | null {
  if (rank === 'eligible') return true;
  if (rank === 'none' || succession.type === 'boot') return false;
  return report === null || report.phase === 'running' || report.phase === 'applying' ? null : false;
}

/** Records what every BackupsCore does as a primary, in the lines that test/model/trace.pml reads. It judges nothing. */
import { type Backup, incomingOf, isAwaited, type Transition } from '../../src/backups/backup.js';
import { BackupsCore } from '../../src/backups/core.js';
import type { BackupsEffect, BackupsFacts } from '../../src/backups/types.js';
import type { NodeId } from '../../src/consensus/types.js';
import { hasMember, maskOf } from '../../src/guest/in-sync.js';
import { exchange } from './exchange.js';

export type Trace = readonly string[];

function serves({ leads, progress }: BackupsFacts): boolean {
  return leads && progress.gate === 'open';
}

/** One primary in one view, from the tick at which it first serves. */
class ViewRecorder {
  readonly lines: string[] = [];
  readonly view: number;
  private readonly self: NodeId;
  private readonly backups = new Map<NodeId, Backup>();
  private facts: BackupsFacts;
  private proposedCount: number | null = null;
  private rule: Extract<BackupsEffect, { type: 'rule' }> | null = null;
  private linesAtRule = 0;

  constructor(self: NodeId, facts: BackupsFacts) {
    this.self = self;
    this.facts = facts;
    this.view = facts.view;
    this.add('primary', self);
    this.addCommitted();
    this.add('serve', self);
  }

  tick(facts: BackupsFacts): void {
    const before = this.facts;
    this.facts = facts;
    if (
      facts.committed?.view !== before.committed?.view ||
      facts.committed?.count !== before.committed?.count
    )
      this.addCommitted();
    if (serves(facts) && !serves(before)) {
      this.backups.clear();
      this.add('reset', this.self);
    }
  }

  transition(transition: Transition, peer: NodeId, to: Backup): void {
    // The core discards it at the next tick.
    if (!serves(this.facts)) return;
    this.addInputs(transition, peer, to);
    this.backups.set(peer, to);
    this.add(transition, peer);
    this.add(to.state, peer);
    this.add('awaited', this.maskWhere(isAwaited));
    const resyncing = this.maskWhere((backup) => incomingOf(backup) !== null);
    this.add('resyncing', resyncing);
  }

  effect(effect: BackupsEffect): void {
    if (effect.type === 'rule') {
      this.rule = effect;
      this.addRule();
    } else if (effect.type === 'propose') {
      const { count, members } = effect.entry;
      this.add(count === this.proposedCount ? 'repeat' : 'propose', maskOf(members));
      this.proposedCount = count;
      this.addRule();
    }
  }

  /** The rule in force is recorded after every change, so that one that was not widened shows too. */
  endStep(): void {
    if (this.lines.length > this.linesAtRule) this.addRule();
  }

  private addRule(): void {
    const relied = maskOf(this.rule?.relied.map(({ peer }) => peer) ?? []);
    if (this.rule?.alone === true) this.add('rule', 0);
    else if (relied !== 0) this.add('rule', relied);
    this.linesAtRule = this.lines.length;
  }

  /** After a boot there is no entry, and no backup to inherit. */
  private addCommitted(): void {
    const { committed } = this.facts;
    const isOwn = committed?.view === this.view && committed.count === this.proposedCount;
    this.add(isOwn ? 'commit' : 'found', maskOf(committed?.members ?? [this.self]));
  }

  /** The facts that the model's guard of this transition reads. */
  private addInputs(transition: Transition, peer: NodeId, to: Backup): void {
    const { peers, progress, unlogged } = this.facts;
    if (transition === 'inherit') {
      this.add('unlogged', Number(unlogged));
      this.add(
        peers.some(({ node, upToDate: whole }) => node === peer && whole) ? 'has-guest' : 'no-guest',
        peer,
      );
    } else if (transition === 'resume') {
      this.add(hasMember(progress.stream.continued, peer) ? 'has-guest' : 'no-guest', peer);
    } else if (transition === 'rejoin') {
      const { current } = 'loaded' in to && to.loaded.kind === 'passive' ? progress.stream : progress.backlog;
      this.add(
        progress.heldRule === this.rule?.number && hasMember(current, peer) ? 'covers' : 'lacks',
        peer,
      );
    }
  }

  private maskWhere(holds: (backup: Backup) => boolean): number {
    return maskOf([...this.backups].filter(([, backup]) => holds(backup)).map(([peer]) => peer));
  }

  private add(word: string, number: number): void {
    this.lines.push(`${word} ${number}`);
  }
}

/** Adds a trace to `traces` for each view that a primary serves in, until the returned function is called. */
export function recordTraces(traces: Trace[]): () => void {
  const recorders = new WeakMap<BackupsCore, ViewRecorder>();
  const tick = (core: BackupsCore, facts: BackupsFacts): void => {
    const last = recorders.get(core);
    if (last?.view === facts.view) return last.tick(facts);
    recorders.delete(core);
    if (!serves(facts)) return;
    const next = new ViewRecorder(Reflect.get(core, 'self') as NodeId, facts);
    recorders.set(core, next);
    traces.push(next.lines);
  };
  return exchange(
    BackupsCore.prototype,
    'step',
    (step) =>
      function (this: BackupsCore, event, effects) {
        if (event.type === 'tick') tick(this, event);
        const recorder = recorders.get(this);
        let recorded = effects.length;
        const recordEffects = (): void => {
          for (; recorded < effects.length; recorded++) recorder?.effect(effects[recorded]!);
        };
        this.trace = (transition, peer, to) => {
          recordEffects();
          recorder?.transition(transition, peer, to);
        };
        step.call(this, event, effects);
        recordEffects();
        recorder?.endStep();
      },
  );
}

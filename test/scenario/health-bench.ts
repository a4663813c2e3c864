/**
 * The health core of member 1 of three, driven by text. Times are milliseconds.
 *
 *   new                          a fresh core, and no faults
 *   is WORD...                   member 1 `serves`, is `whole`, `stale`, `backlogged`, `booting` or `frozen`; the others, as in `fit=0,2`, are
 *                                `fit`, `live`, `loading` (a checkpoint), `holders`, `passive`, `owing`, `serving` or `receiving` (clients' frames)
 *   has N FAULT...               the faults in a member's report
 *   peer N FAULT|none            what it announces
 *   see SCOPE SEVERITY [SOURCE]; well SOURCE; mended; contradicted N...
 *   leaders; transfer N          asks who may lead, and whether a planned transfer is allowed
 *   pass MS
 */
import type { Scope, Severity } from '../../src/guard/types.js';
import { HealthCore } from '../../src/health/core.js';
import type { Fault } from '../../src/health/faults.js';
import type { Cluster, HealthEffect, HealthEvent, HealthOptions, Member } from '../../src/health/types.js';

export const healthOptions: HealthOptions = {
  ...{ correctedMax: 3, correctedWindowMs: 60_000, graceMs: 500, provenMs: 700, forgetMs: 10_000 },
  ...{ restarts: 1, restartWindowMs: 60_000, servedMs: 3000, logSlowMs: 1000 },
  discardAfterMs: {
    QEMU_HUNG: 7000,
    DISK_FAILED: 4000,
    CHECKPOINT_OVERDUE: 7000,
    CHECKPOINT_UNLOADABLE: 10_000,
  },
};

export function clusterFrom(words: readonly string[], faults: readonly Fault[][] = []): Cluster {
  const listed = (key: string): number[] =>
    words
      .filter((word) => word.startsWith(`${key}=`))
      .flatMap((word) =>
        word
          .slice(key.length + 1)
          .split(',')
          .map(Number),
      );
  const memberOf = (node: number): Member => {
    const is = (...keys: string[]): boolean => keys.flatMap(listed).includes(node);
    return {
      node,
      faults: faults[node] ?? [],
      phase: is('loading') ? 'applying' : is('fit', 'live') ? 'running' : null,
      inSync: is('fit'),
      mayHaveGuest: is('fit', 'live', 'loading', 'holders'),
      passive: is('passive'),
      departing: is('departing'),
      serves: is('serving'),
      owesResponse: is('owing'),
      resyncing: false,
      fsyncMs: is('slow') ? 700 : 0,
      recheckedFor: is('unchecked') ? 0 : null,
    };
  };
  const phases = { whole: 'running', booting: 'booting', frozen: 'quarantined' } as const;
  const phase = Object.entries(phases).find(([word]) => words.includes(word))?.[1] ?? 'absent';
  const serves = words.includes('serves');
  return {
    own: { ...memberOf(1), phase, serves, inSync: phase === 'running' && !words.includes('stale') },
    others: [0, 2].map(memberOf),
    leads: serves,
    inputFillsLog: words.includes('backlogged'),
    vmHalted: false,
    bootsOn: null,
    disksElsewhere: false,
    receivingInstead: listed('receiving'),
  };
}

export class HealthBench {
  private core = new HealthCore(healthOptions);
  private words: string[] = [];
  private faults: Fault[][] = [];
  private readonly mayLead: (boolean | null)[] = [];
  private now = 0;
  private held = false;
  private readonly trace: string[] = [];

  block(commands: readonly string[]): string[] {
    for (const command of commands.filter((line) => !line.startsWith('#'))) this.run(command.split(' '));
    return this.trace.splice(0);
  }

  private run([verb = '', ...words]: string[]): void {
    const node = Number(words[0]);
    switch (verb) {
      case 'new':
        this.core = new HealthCore(healthOptions);
        this.faults = [];
        return;
      case 'is':
        this.words = words;
        return this.tick();
      case 'has':
        this.faults[node] = words.slice(1) as Fault[];
        return this.tick();
      case 'see': {
        const [scope, severity] = words as [Scope, Severity];
        const source = words.slice(2).join(' ') || 'test';
        return this.step({ type: 'observed', observation: { scope, severity, source, detail: 'it' } });
      }
      case 'well':
        return this.step({ type: 'recovered', source: words[0]! });
      case 'mended':
        return this.step({ type: 'mended' });
      case 'peer':
        return this.step({
          type: 'announced',
          node,
          fault: words[1] === 'none' ? null : (words[1] as Fault),
        });
      case 'contradicted':
        return this.step({ type: 'contradicted', by: words.map(Number) });
      case 'leaders':
        return this.log(`may lead: ${[0, 1, 2].filter((one) => this.mayLead[one] === true).join(', ')}`);
      case 'transfer':
        return this.log(this.core.objection(this.now, node) ?? `a transfer to ${node} is allowed`);
      case 'pass':
        for (const end = this.now + Number(words[0]); this.now < end; this.tick()) this.now += 100;
        return;
      default:
        throw new Error(`no verb ${verb}`);
    }
  }

  private tick(): void {
    this.step({ type: 'surveyed', cluster: clusterFrom(this.words, this.faults) });
    this.step({ type: 'tick' });
  }

  private step(event: HealthEvent): void {
    const out: HealthEffect[] = [];
    this.core.step(this.now, event, out);
    for (const effect of out) this.show(effect);
    const held = this.core.mustNotSpread(this.now);
    if (held !== this.held) this.log(held ? 'copies of it wait' : 'it can be copied');
    this.held = held;
  }

  private show(effect: HealthEffect): void {
    switch (effect.type) {
      case 'may-lead':
        this.mayLead[effect.node] = effect.may;
        return;
      case 'announce':
        return this.log(`announces ${effect.fault ?? 'none'}`);
      case 'hand-over':
        return this.log(`hands over to ${effect.to} for ${effect.cause}`);
      case 'pause':
      case 'discard':
        return this.log(`${effect.type} for ${effect.cause}`);
      case 'decided':
        return this.log(
          `${effect.decision} after ${effect.afterMs} ms, for ${effect.because.detail}: ${effect.reason}`,
        );
    }
  }

  private log(text: string): void {
    this.trace.push(`${this.now} ${text}`);
  }
}

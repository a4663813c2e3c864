/** Every row of the guard's table, as text: test/scenario/guard/*.txt. UPDATE=1 rewrites the traces. */
import { join } from 'node:path';
import t from 'tap';

import { GuardPolicy } from '../../src/guard/policy.js';
import type { GuardEffect, GuardEvent, GuardFacts, Plight, Scope, Severity } from '../../src/guard/types.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { runBlocks } from './runner.js';

const options = {
  self: 1,
  ...{ correctedMax: 3, correctedWindowMs: 60_000, graceMs: 500, provenMs: 700, forgetMs: 10_000 },
  ...{ restarts: 1, restartWindowMs: 60_000 },
};

/** Of member 1. Verbs: `new`; `is` with `serves`, `whole`, `stale`, `owing=0,2`, `passive=0,2`, `fit=0,2` `live=0,2` and `holders=0,2`; `see SCOPE SEVERITY SOURCE`; `well SOURCE`; `mended`; `peer N PLIGHT`; `pass MS`. */
class Bench {
  private policy = new GuardPolicy(options);
  private facts: GuardFacts = {
    leads: false,
    serves: false,
    whole: false,
    inSync: false,
    fit: [],
    owing: [],
    live: [],
    holders: [],
  };
  private now = 0;
  private held = false;
  private readonly trace: string[] = [];

  block(commands: readonly string[]): string[] {
    for (const command of commands.filter((line) => !line.startsWith('#'))) this.run(command.split(' '));
    return this.trace.splice(0);
  }

  private run([verb = '', ...words]: string[]): void {
    const { now } = this;
    switch (verb) {
      case 'new':
        this.policy = new GuardPolicy(options);
        return;
      case 'is': {
        const members = (key: string): number[] | undefined =>
          words
            .find((word) => word.startsWith(`${key}=`))
            ?.slice(key.length + 1)
            .split(',')
            .map(Number);
        const [serves, whole, fit] = [
          words.includes('serves'),
          words.includes('whole'),
          members('fit') ?? [],
        ];
        const [live, holders] = [members('live') ?? fit, members('holders') ?? fit];
        const [inSync, owing] = [!words.includes('stale'), members('owing') ?? []];
        this.facts = {
          leads: serves,
          serves,
          whole,
          inSync,
          fit,
          owing,
          live,
          holders,
          passive: members('passive') ?? [],
        };
        return this.step({ type: 'tick', now, facts: this.facts });
      }
      case 'see': {
        const [scope, severity, source = 'test'] = words;
        const observation = { scope: scope as Scope, severity: severity as Severity, source, detail: 'it' };
        return this.step({ type: 'observed', now, observation });
      }
      case 'well':
        return this.step({ type: 'recovered', now, source: words[0] ?? '' });
      case 'mended':
        return this.step({ type: 'mended', now });
      case 'peer':
        return this.step({ type: 'peer', now, node: Number(words[0]), plight: words[1] as Plight });
      case 'pass':
        for (const end = now + Number(words[0]); this.now < end;) {
          this.now += 100;
          this.step({ type: 'tick', now: this.now, facts: this.facts });
        }
        return;
      default:
        throw new Error(`no verb ${verb}`);
    }
  }

  private step(event: GuardEvent): void {
    const out: GuardEffect[] = [];
    this.policy.step(event, out);
    for (const effect of out) this.trace.push(`${this.now} ${textOf(effect)}`);
    const held = this.policy.mustNotSpread(this.now);
    if (held !== this.held) this.trace.push(`${this.now} ${held ? 'copies of it wait' : 'it can be copied'}`);
    this.held = held;
  }
}

function textOf(effect: GuardEffect): string {
  if (effect.type === 'say') return `says ${effect.plight}`;
  const to = effect.type === 'decided' && effect.to !== undefined ? ` to ${effect.to}` : '';
  if (effect.type === 'doubt') return effect.doubtful ? 'others had better lead' : 'counts like others again';
  return `${effect.decision}${to} after ${effect.afterMs} ms, for ${effect.because.detail}: ${effect.reason}`;
}

const path = join(repositoryRoot, 'test/scenario/guard/table.txt');

void t.test('the table', (t) => {
  const update = process.env['UPDATE'] === '1';
  const bench = new Bench();
  for (const { commands, actual, expected } of runBlocks(path, update, (lines) => bench.block(lines))) {
    if (update) t.notMatch(actual, /^ERROR/m, commands);
    else t.equal(actual, expected, commands);
  }
  t.end();
});

/** An operator who does what `falcon health` suggests, and nothing else. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import type { Test } from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { type Health, healthLine } from '../../src/operations/observe/health.js';
import type { Ran } from './network.js';

const patience = { timeoutMs: 120_000, everyMs: 500 };

/** Names of members and figures differ between the page and a run. */
const general = (text: string): string => text.replace(/\d+(\.\d+)?/g, 'N');
const page = general(readFileSync(join(repositoryRoot, 'docs/operating/troubleshooting.md'), 'utf8'));

/** What a person does for a `Health.action`. */
export interface Act {
  readonly asked: RegExp;
  /** Gets what the groups of `asked` have matched, so it acts only where the advice points. */
  readonly does: (...groups: string[]) => unknown;
}

export interface Expectation {
  /** The troubleshooting page has each, and the line of `health` soon does. */
  readonly quotes: readonly string[];
  readonly act?: Act;
  /** The command repairs nothing, and shows this while the fault lasts. */
  readonly shows?: RegExp;
}

export class Operator {
  private readonly t: Test;
  private readonly directory: string;
  private readonly shell: (line: string) => Promise<Ran>;

  /** `shell`: runs a command line on the operator's machine, which has the VM in `directory`. */
  constructor(t: Test, directory: string, shell: (line: string) => Promise<Ran>) {
    this.t = t;
    this.directory = directory;
    this.shell = shell;
  }

  async health(): Promise<Health> {
    return JSON.parse((await this.shell(`falcon health ${this.directory} --json`)).out) as Health;
  }

  /** The page has each of the quotes, and `read` soon does. */
  async reads(read: () => Promise<string>, quotes: readonly string[]): Promise<void> {
    let printed = '';
    const hasAll = async (): Promise<boolean> => {
      printed = (await read())
        .replaceAll(this.directory, '/srv/db')
        // The page shows real hosts.
        .replace('replica failure, but one machine holds all replicas', 'host failure')
        .replace(/\/var\/lib\/falcon\/[\w-]+/g, '/var/lib/falcon/CLUSTER');
      return quotes.every((quote) => general(printed).includes(general(quote)));
    };
    for (const quote of quotes) this.t.ok(page.includes(general(quote)), `the page has: ${quote}`);
    this.t.ok(await waitUntil(hasAll, patience), 'falcon prints that', { printed });
  }

  async sees(...quotes: string[]): Promise<Health> {
    let health: Health | undefined;
    await this.reads(async () => healthLine((health = await this.health())), quotes);
    return health!;
  }

  /** Waits for the state, and follows its advice to the letter. Returns what it has followed. */
  async follows({ quotes, act, shows }: Expectation): Promise<Health> {
    const { t } = this;
    const health = await this.sees(...quotes);
    const { action = '', remedy } = health;
    t.ok(action !== '' || remedy !== null, 'there is advice');
    if (shows !== undefined)
      t.match((await this.shell(remedy ?? 'false')).out, shows, `${remedy} shows the cause`);
    const asked = (act?.asked ?? /^$/).exec(action);
    t.ok(asked, act === undefined ? 'nobody has to act' : action, { action });
    if (asked !== null) await act?.does(...asked.slice(1));
    if (shows === undefined && remedy !== null) {
      const ran = await this.shell(remedy);
      t.equal(ran.status, 0, remedy, ran);
    }
    return health;
  }

  /** `symptom`: a part of the reason that must be gone too. */
  async isHelped(symptom = /unreachable|faulty|syncing/): Promise<void> {
    let health: Health | undefined;
    const isWell = async (): Promise<boolean> => {
      health = await this.health();
      return health.state === 'PROTECTED' && !symptom.test(health.reason);
    };
    this.t.ok(await waitUntil(isWell, patience), 'the advice has helped', { health });
  }
}

/** Two sites, two repositories, and the ssh between them. One repository is on a machine of its own, and one on a share. */
import { mkdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';

import type { Ssh } from '../../../src/hosts/ssh.js';
import { hostedClusters } from '../../../src/hosts/unit.js';
import { commandLine, start, untilIdle } from './programs.js';
import { Site } from './site.js';

export const siteNames = ['a', 'b'] as const;
export const repositoryNames = ['vault', 'share'] as const;
export type SiteName = (typeof siteNames)[number];
export type RepositoryName = (typeof repositoryNames)[number];

const vaultLogin = 'archive@vault.invalid';

export class World {
  static current: World;
  readonly sites: Readonly<Record<SiteName, Site>>;
  /** How many points the schedulers have stored since the model has last asked. */
  scheduledPoints = 0;
  readonly scheduledFailures: string[] = [];
  /** The operator's command is killed as soon as this holds. */
  killsWhen: (() => boolean) | null = null;
  private readonly root: string;
  private readonly away = new Set<RepositoryName>();
  private readonly sessions: Ssh[] = [];

  constructor(root: string) {
    World.current = this;
    this.root = root;
    this.sites = { a: new Site(root, 'a', 1), b: new Site(root, 'b', 2) };
    for (const name of repositoryNames) mkdirSync(join(root, name), { mode: 0o700 });
  }

  targetOf(name: RepositoryName): string {
    return `${name === 'vault' ? `${vaultLogin}:` : ''}${join(this.root, name, 'points')}`;
  }

  /** Where its files are, also while it is away. */
  directoryOf(name: RepositoryName): string {
    return join(this.root, name === 'share' && this.away.has(name) ? 'unmounted' : name, 'points');
  }

  setAway(name: RepositoryName, isAway: boolean): void {
    const before = join(this.directoryOf(name), '..');
    this.away[isAway ? 'add' : 'delete'](name);
    renameSync(before, join(this.directoryOf(name), '..'));
  }

  /** In the place of ssh. */
  connect(destination: string, [program, ...words]: readonly string[]): Ssh {
    const hosts = Object.values(this.sites).flatMap((site) => site.hosts);
    const host = hosts.find(({ ssh }) => ssh === destination);
    const isKilled = this.killsWhen?.() === true;
    if (isKilled) this.endSessions();
    if (isKilled || !(destination === vaultLogin ? !this.away.has('vault') : host!.isUp))
      return start(() => Promise.resolve(255));
    if (program === 'falcon') {
      const hosted = join(hostedClusters, host?.site.cluster ?? '');
      const there = words.map((word) => word.replace(hosted, host?.directory ?? hosted));
      return start((_streams, output) => commandLine(there, output));
    }
    this.sessions.push(start((streams) => host!.serve(streams), true));
    return this.sessions.at(-1)!;
  }

  /** As when the operator's command exits. */
  async endCommand(): Promise<void> {
    this.endSessions();
    await untilIdle();
    this.killsWhen = null;
  }

  private endSessions(): void {
    for (const session of this.sessions.splice(0)) session.kill();
  }
}

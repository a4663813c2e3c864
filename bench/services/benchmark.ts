/** Runs every selected combination. A step that fails is recorded, and the others still run. */
import { messageOf } from '../../src/lib/errors.js';
import type { Interrupt } from '../../src/lib/interrupt.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { Cluster, type Deployment } from './cluster.js';
import { ColoPair } from './colo.js';
import { buildImage } from './images.js';
import { measureLoad, measureOutage, type Outage, type Run, withIdleConnections } from './measure.js';
import type { Machine, Options, Replication } from './options.js';
import { PlainGuest } from './plain.js';
import { type Build, describe, type Section } from './results.js';
import { schedule } from './schedule.js';
import { type Setup, type Target, withTarget } from './target.js';

type RunsByLoad = Record<string, Run[]>;

function say(line: string): void {
  process.stderr.write(`bench-services: ${process.uptime().toFixed(0)} s: ${line}\n`);
}

export class Benchmark {
  readonly sections: Section[] = [];
  readonly failures: string[] = [];
  private readonly options: Options;
  private readonly interrupt: Interrupt;
  private readonly builds: readonly Build[];

  constructor(options: Options, interrupt: Interrupt) {
    this.options = options;
    this.interrupt = interrupt;
    this.builds = options.against === null ? ['this'] : ['this', 'other'];
  }

  /** Errors: INTERRUPTED. */
  async run(): Promise<void> {
    for (const machine of this.options.machines) await this.runMachine(machine);
  }

  private async runMachine(machine: Machine): Promise<void> {
    const { services, replications, plainRuns, fresh, kills } = this.options;
    const sections = replications.map((one): Section => ({ ...machine, ...one, loads: [], outages: [] }));
    this.sections.push(...sections);
    for (const service of services) {
      say(`${service.name}: preparing the image`);
      const setup = { service, machine, image: await buildImage(service), interrupt: this.interrupt };
      const plain: RunsByLoad = {};
      for (const { runs } of schedule(['plain'], plainRuns, fresh)) {
        const create = (scratch: string): Target => new PlainGuest(scratch, setup);
        await this.runLoads(`${service.name}, plain`, setup, create, runs, plain);
      }
      for (const section of sections) {
        say(`${service.name}: ${describe(section)}`);
        if (this.options.runs > 0) await this.compare(setup, section, plain);
        if (kills > 0) await this.runOutages(setup, section);
      }
    }
  }

  private async compare(setup: Setup, section: Section, plain: RunsByLoad): Promise<void> {
    const service = setup.service.name;
    const sides: (Build | 'colo')[] = this.options.colo ? [...this.builds, 'colo'] : [...this.builds];
    const seen: Record<Build | 'colo', RunsByLoad> = { this: {}, other: {}, colo: {} };
    for (const { build, runs } of schedule(sides, this.options.runs, this.options.fresh)) {
      const create = (scratch: string): Target =>
        build === 'colo'
          ? new ColoPair(scratch, setup)
          : new Cluster(scratch, setup, this.deployment(build, section));
      const label = build === 'colo' ? 'COLO' : `${build} build`;
      await this.runLoads(`${service}, ${label}`, setup, create, runs, seen[build]);
    }
    for (const { name: load } of setup.service.loads) {
      const of = (side: RunsByLoad): Run[] => side[load] ?? [];
      const runs = { plain: of(plain), this: of(seen.this), other: of(seen.other), colo: of(seen.colo) };
      section.loads.push({ service, load, runs });
    }
  }

  private async runLoads(
    label: string,
    setup: Setup,
    create: (scratch: string) => Target,
    runs: number,
    into: RunsByLoad,
  ): Promise<void> {
    await this.boot(label, setup, create, async (target) => {
      await setup.service.prepare?.(target);
      for (let run = 0; run < runs; run++)
        await withIdleConnections(target, setup, () => this.runOnce(label, setup, target, into));
    });
  }

  private async runOnce(label: string, setup: Setup, target: Target, into: RunsByLoad): Promise<void> {
    await target.settle();
    for (const load of setup.service.loads) {
      await this.attempt(`${label}, ${load.name}`, async () => {
        const run = await measureLoad(target, setup, load);
        (into[load.name] ??= []).push(run);
        say(`${label}, ${load.name}: ${run.perSecond.toFixed(1)}/s`);
      });
    }
  }

  private async runOutages(setup: Setup, section: Section): Promise<void> {
    const service = setup.service.name;
    for (const lan of this.options.lans) {
      for (const build of this.builds) {
        const kills: Outage[] = [];
        section.outages.push({ service, build, lan, kills });
        const deployment = { ...this.deployment(build, section), lan };
        const create = (scratch: string): Cluster => new Cluster(scratch, setup, deployment);
        await this.boot(`${service}, ${build} build, lan ${lan}`, setup, create, (cluster) =>
          withIdleConnections(cluster, setup, () => this.killPrimaries(cluster, setup, kills)),
        );
      }
    }
  }

  private async killPrimaries(cluster: Cluster, setup: Setup, kills: Outage[]): Promise<void> {
    for (let left = this.options.kills; left > 0; left--) {
      const outage = await measureOutage(cluster, setup);
      this.interrupt.check();
      kills.push(outage);
      say(`outage of ${outage.outageMs.toFixed(0)} ms`);
    }
  }

  private deployment(build: Build, { fabric, backups, witness, fsyncMs }: Replication): Deployment {
    const checkout = (build === 'other' ? this.options.against : null) ?? repositoryRoot;
    return { checkout, fabric, backups, witness, fsyncMs };
  }

  private boot<T extends Target>(
    label: string,
    setup: Setup,
    create: (scratch: string) => T,
    use: (target: T) => Promise<void>,
  ): Promise<void> {
    say(`${label}: booting`);
    return this.attempt(label, () => withTarget(setup, create, use));
  }

  private async attempt(label: string, step: () => Promise<void>): Promise<void> {
    this.interrupt.check();
    try {
      await step();
    } catch (error) {
      this.interrupt.check();
      this.failures.push(`${label}: ${messageOf(error)}`);
      say(`FAILED: ${label}: ${messageOf(error)}`);
    }
  }
}

/** Judges a run from outside: by the guest, its disks, what the commands have printed, and where the advice of `health` leads. */
import { splitQuoted } from '../../../src/lib/shell.js';
import { sleep } from '../../../src/lib/time.js';
import type { Health } from '../../../src/operations/observe/health.js';
import { pointWrite } from './fakes/point-link.js';
import type { Operator } from './operator.js';
import type { Site } from './site.js';

const adviceRoundsMax = 8;

export class Checker {
  private readonly failures = new Set<string>();
  private readonly site: Site;
  private readonly operator: Operator;
  private readonly firstBoots: number;

  /** The VM serves. */
  constructor(site: Site, operator: Operator) {
    this.site = site;
    this.operator = operator;
    this.firstBoots = site.engine.boots.length;
    operator.onLine = (line) => this.checkDeletion(line);
  }

  async judge(): Promise<string[]> {
    const { engine } = this.site;
    const { announced, outcomes } = this.operator;
    this.checkExclusion();
    if (!announced.has('removal')) await this.followAdvice();
    if (outcomes.some(({ lines }) => lines.some((line) => /INTERNAL|INVARIANT_BROKEN/.test(line))))
      this.failures.add('a command has crashed');
    if (announced.has('removal')) return [...this.failures];
    const boots = engine.boots.slice(this.firstBoots);
    if (boots.length > 0 && !announced.has('reboot')) this.failures.add('the VM has rebooted unannounced');
    for (const cause of engine.cuts)
      if (!announced.has('power-cut')) this.failures.add(`the guest's memory was lost by ${cause}`);
    for (const { from, acknowledged } of boots)
      if (
        from !== acknowledged &&
        !announced.has('loss') &&
        !(announced.has('revert') && from === pointWrite)
      )
        this.failures.add('acknowledged writes are lost');
    return [...this.failures];
  }

  /** Once a second command has changed the VM, the first changes nothing more. */
  private checkExclusion(): void {
    const turns = this.site.performed.filter(({ actor }, at, all) => actor !== all[at - 1]?.actor);
    const again = turns.find(({ actor }, at) => turns.findIndex((one) => one.actor === actor) < at);
    if (again !== undefined)
      this.failures.add(`two commands have overlapped: ${again.name} on ${again.host}`);
  }

  private checkDeletion(line: string): void {
    for (const path of /delete them: (.*)/.exec(line)?.[1]?.split(', ') ?? [])
      if (this.site.machines.some((one) => one.hasCluster && one.imagePath === path))
        this.failures.add('an image in use was named for deletion');
  }

  private async followAdvice(): Promise<void> {
    const { operator, site } = this;
    let health: Health | undefined;
    for (let round = 0; round < adviceRoundsMax; round++) {
      await sleep(2000);
      health = JSON.parse(
        (await operator.type(['health', site.directory, '--json']).ended).lines.at(-1)!,
      ) as Health;
      const isReduced =
        operator.announced.has('fewer-members') &&
        health.servesOn !== undefined &&
        site.engine.members.length < 3;
      if (health.state === 'PROTECTED' || isReduced) return;
      // A standby is meant to stay off.
      if (health.standby !== undefined) await operator.type(['up', site.directory, '--promote']).ended;
      if (/Power .* on|check power/.test(health.action ?? ''))
        for (const machine of site.machines) if (!machine.isUp) site.boot(machine);
      for (const command of health.remedy?.split(' && ') ?? [])
        if (!command.includes('--watch')) await operator.type(splitQuoted(command)!.slice(1)).ended;
    }
    this.failures.add(`the advice of health leads nowhere: ${health?.state}`);
  }
}

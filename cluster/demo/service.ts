/**
 * The demo of services that answer from random numbers: an SSH session that counts, a browser-like client over TLS, or a guest that
 * downloads, or a database in an installed system. The primary is killed at random moments, in the middle of handshakes too, and its host comes back before the next.
 *
 * Such a service survives with `output.release: synchronised` and `compared`.
 */
import { randomInt } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import type { ClusterPlace } from '../../src/api/directory/cluster.js';
import { Random } from '../../src/lib/random.js';
import { type Proof, proveDatabase, startDatabase } from './database.js';
import { demoHelp, type Service, serviceDemoOptions, type ServiceDemoOptions } from './options.js';
import { RemoteProgram } from './remote-client.js';
import type { SessionTally, SessionWord } from './session-client.js';
import { editConfig, limits, reach, runProgram, Stage } from './stage.js';

const second = 1000;
const ports: Record<Service, number> = { ssh: 22, https: 443, outgoing: 80, postgres: 5432 };

interface ServiceKill {
  readonly old_primary: string;
  readonly new_primary: string;
}

interface ServiceReport extends SessionTally {
  readonly ok: boolean;
  readonly service: string;
  readonly seed: number;
  readonly kills: readonly ServiceKill[];
  /** What else was looked at in the end, and whether it was right. */
  readonly proofs: readonly Proof[];
}

class ServiceDemo {
  private readonly options: ServiceDemoOptions;
  private readonly random: Random;
  private readonly stage: Stage;
  private client: RemoteProgram<SessionWord, SessionTally> | null = null;

  constructor(options: ServiceDemoOptions) {
    this.options = options;
    this.random = new Random(options.seed);
    const perKillMs = (2 * options.writeS + 1) * second + limits.takeoverMs + limits.reviveMs;
    const limitMs = limits.startMs + options.kills * perKillMs;
    this.stage = new Stage({ name: 'demo', limitMs, logs: options.logs });
  }

  /** Errors: what the cluster reports, INTERRUPTED, START_FAILED when the time is up. */
  async run(): Promise<ServiceReport> {
    const { options, stage } = this;
    const { service, seed, kills, release } = options;
    stage.say(`seed ${seed}: ${service}, ${kills} kill${kills === 1 ? '' : 's'}`);
    const setup = ['--nodes', '3', '--name', 'demo', '--release', release];
    const place = service === 'postgres' ? await startDatabase(stage, setup) : await this.start(setup);
    const { netns, host, port } = reach(place);
    this.client = await RemoteProgram.begin(netns, 'session-client.js', [service, host, String(port)]);
    const done: ServiceKill[] = [];
    for (let i = 0; i < kills; i++) {
      done.push(await this.killOne(place, this.client));
      if (i < kills - 1) await stage.bringBack(done.at(-1)!.old_primary);
    }
    await stage.pause(options.writeS * second, 'going on');
    const tally = await stage.ask(this.client, 'rest', limits.clientMs);
    const proofs = service === 'postgres' ? await this.prove(place, done, tally.replies) : [];
    const right = proofs.every((proof) => proof.ok);
    const ok = tally.replies > 0 && tally.wrong === 0 && tally.broken === 0 && right;
    return { ok, service, seed, kills: done, ...tally, proofs };
  }

  private async prove(place: ClusterPlace, kills: readonly ServiceKill[], rows: number): Promise<Proof[]> {
    const last = kills.at(-1);
    if (last !== undefined) await this.stage.bringBack(last.old_primary);
    await this.client?.stop();
    return await proveDatabase(this.stage, place, rows);
  }

  private start(setup: readonly string[]): Promise<ClusterPlace> {
    return this.stage.start(setup, (directory) => {
      const { vm } = JSON.parse(readFileSync(join(directory, 'falcon.json'), 'utf8')) as { vm: object };
      editConfig(directory, { vm: { ...vm, port: ports[this.options.service] } });
    });
  }

  async end(failed: boolean): Promise<void> {
    await this.client?.stop();
    await this.stage.end(failed);
  }

  private async killOne(
    place: ClusterPlace,
    client: RemoteProgram<SessionWord, SessionTally>,
  ): Promise<ServiceKill> {
    const { stage } = this;
    await stage.ask(client, 'go', limits.clientMs);
    await stage.pause(this.options.writeS * second + this.random.below(second), 'asking');
    const old = await stage.primary(place, 0);
    stage.kill(old);
    const next = await stage.primary(place, old.view);
    const { replies } = await stage.ask(client, 'tally', limits.clientMs);
    stage.say(`${next.node} is primary of view ${next.view}; ${replies} replies so far`);
    return { old_primary: old.node, new_primary: next.node };
  }
}

function lines(report: ServiceReport): string[] {
  const { service, seed, kills, replies, sessions, broken, wrong, longestMs, trouble, proofs, ok } = report;
  return [
    '',
    `service               ${service}, seed ${seed}`,
    ...kills.map((kill) => `primary killed        ${kill.old_primary}, ${kill.new_primary} took over`),
    `replies               ${replies}`,
    `wrong replies         ${wrong}`,
    `sessions              ${sessions} opened, ${broken} broken`,
    `longest wait          ${Math.round(longestMs)} ms`,
    ...proofs.map(({ what, found }) => `${what.padEnd(22)}${found}`),
    ...trouble.map((line) => `trouble               ${line}`),
    `result                ${ok ? 'ok' : 'FAILED'}`,
  ];
}

await runProgram({
  help: demoHelp,
  options: () => serviceDemoOptions(process.env, randomInt(2 ** 32)),
  show: (options) => new ServiceDemo(options),
  lines,
});

/**
 * The demo of trouble: under a client, one after the other, a host reports bad memory, a disk turns slow, a service hangs, and a kernel
 * panics. Each time the VM moves or heals by itself, and each time the host is seen to before the next.
 */
import { randomInt } from 'node:crypto';

import type { ClusterPlace } from '../../src/api/directory/cluster.js';
import type { EventRecord } from '../../src/api/admin/events.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { answered, fetchAll } from '../../src/operations/replicas.js';
import { aligned } from '../../src/cli/columns.js';
import { withHosts } from '../../src/hosts/open-cluster.js';
import { sharedClockMs, type Tally } from './key-client.js';
import { troubleDemoHelp, troubleDemoOptions, type TroubleDemoOptions } from './options.js';
import type { RemoteClient } from './remote-client.js';
import { editConfig, limits, runProgram, Stage } from './stage.js';
import { hangsAt, hangService, panicGuest, panicsOnNmi, slowLogDisk } from './troubles.js';

const second = 1000;
const decideMs = 30 * second;
const wholeMs = 60 * second;
const lookEveryMs = 100;
/** The guest of this host is the one whose service can be made to hang. */
const faulty = 'h2';

interface Trouble {
  readonly name: string;
  readonly decision: EventRecord['decision'];
  /** Where it must happen; null: wherever clients hear the VM. */
  readonly at: string | null;
  /** Returns what ends it. */
  cause(place: ClusterPlace, primary: ReplicaStatus): Promise<() => Promise<void>>;
}

interface Seen {
  readonly trouble: string;
  readonly node: string;
  readonly next: string;
  /** Who noticed it, and what was done about it after so many ms, and why. */
  readonly source: string;
  readonly after_ms: number;
  readonly decision: string;
  readonly reason: string;
  /** The longest time that the client waited meanwhile. */
  readonly waited_ms: number;
}

interface TroubleReport {
  readonly ok: boolean;
  readonly seed: number;
  readonly troubles: readonly Seen[];
  readonly acked: number;
  readonly lost: number;
  readonly wrong: number;
  readonly connection_survived: boolean;
}

class TroubleDemo {
  private readonly options: TroubleDemoOptions;
  private readonly stage: Stage;
  private client: RemoteClient | null = null;

  constructor(options: TroubleDemoOptions) {
    this.options = options;
    const perTroubleMs = 2 * options.writeS * second + decideMs + 2 * limits.takeoverMs + wholeMs;
    const limitMs = limits.startMs + this.troubles.length * perTroubleMs + limits.verifyMs;
    this.stage = new Stage({ name: 'demo', limitMs, logs: options.logs });
  }

  private readonly troubles: readonly Trouble[] = [
    {
      ...{ name: 'memory of the host fails', decision: 'freeze', at: null },
      cause: async (place, { node }) => {
        // As `falcon report` does for a monitor; the start of that program would count as well.
        const [source, detail] = ['memory monitor', 'uncorrected error in DIMM_A1'];
        const params = { scope: 'host', severity: 'fatal', source, detail } as const;
        await withHosts(place).host(node).ask('report', params);
        return () => Promise.resolve();
      },
    },
    {
      ...{ name: 'disk of the log turns slow', decision: 'leave', at: null },
      cause: (_, primary) => Promise.resolve(slowLogDisk(primary, 3 * second)),
    },
    {
      ...{ name: 'service hangs in one guest', decision: 'heal', at: faulty },
      cause: (place) => {
        hangService(place);
        return Promise.resolve(() => Promise.resolve());
      },
    },
    {
      ...{ name: 'kernel of one guest panics', decision: 'freeze', at: null },
      cause: async (place, { node }) => {
        await panicGuest(place, node);
        return () => Promise.resolve();
      },
    },
  ];

  /** Errors: what the cluster reports, INTERRUPTED, START_FAILED when something does not come in time. */
  async run(): Promise<TroubleReport> {
    const { options, stage } = this;
    const { seed, writeS } = options;
    stage.say(`seed ${seed}: 3 hosts, ${this.troubles.length} kinds of trouble`);
    Object.assign(process.env, hangsAt(faulty));
    // Passive backups would share the hang of the service.
    const place = await stage.start(
      ['--nodes', '3', '--name', 'demo', '--backups', 'active', ...panicsOnNmi],
      configure,
    );
    const client = (this.client = await stage.connect(place, { seed, depth: 1 }));
    await stage.ask(client, 'write', limits.clientMs);
    const seen: (Omit<Seen, 'waited_ms'> & { readonly fromMs: number; readonly toMs: number })[] = [];
    for (const trouble of this.troubles) {
      await this.whole(place);
      await stage.pause(writeS * second, 'writing');
      seen.push(await this.befall(place, trouble));
    }
    await this.whole(place);
    await stage.ask(client, 'rest', limits.clientMs);
    stage.say('reading everything back');
    const tally = await stage.ask(client, 'verify', limits.verifyMs);
    const troubles = seen.map(({ fromMs, toMs, ...rest }) => ({
      ...rest,
      waited_ms: longestWait(tally, fromMs, toMs),
    }));
    const { acked, lost, wrong, alive, readBack } = tally;
    const ok = acked > 0 && lost === 0 && wrong === 0 && alive && readBack >= acked;
    return { ok, seed, troubles, acked, lost, wrong, connection_survived: alive };
  }

  async end(failed: boolean): Promise<void> {
    await this.client?.stop();
    await this.stage.end(failed);
  }

  private async befall(
    place: ClusterPlace,
    trouble: Trouble,
  ): Promise<Omit<Seen, 'waited_ms'> & { readonly fromMs: number; readonly toMs: number }> {
    const { stage, options } = this;
    const primary = await this.primaryAt(place, trouble.at);
    const { node } = primary;
    stage.say(`${trouble.name}: at ${node}, the primary`);
    const [fromMs, from] = [sharedClockMs(), new Date()];
    const mend = await trouble.cause(place, primary);
    try {
      const event = await this.decided(place, node, trouble, from);
      const next = await stage.primary(place, primary.view);
      stage.say(`${event.source} noticed it: ${event.decision}; ${next.node} serves`);
      await stage.pause(options.writeS * second, 'writing on');
      const toMs = sharedClockMs();
      return {
        ...{ trouble: trouble.name, node, next: next.node, source: event.source, fromMs, toMs },
        ...{
          after_ms: Date.parse(event.at) - from.getTime(),
          decision: event.decision,
          reason: event.reason,
        },
      };
    } finally {
      await mend();
      // An operator has looked at the host, and lets it have a guest again.
      if (trouble.decision === 'freeze') await stage.checked(['discard', place.directory, '--node', node]);
      else await stage.checked(['report', place.directory, '--node', node, '--severity', 'mended']);
    }
  }

  private async primaryAt(place: ClusterPlace, node: string | null): Promise<ReplicaStatus> {
    const primary = await this.stage.primary(place, 0);
    if (node === null || primary.node === node) return primary;
    await this.stage.checked(['transfer-leader', place.directory, '--to', node]);
    return await this.stage.primary(place, primary.view);
  }

  private async decided(
    place: ClusterPlace,
    node: string,
    { name, decision }: Trouble,
    from: Date,
  ): Promise<EventRecord> {
    const host = withHosts(place).host(node);
    const look = async (): Promise<EventRecord | undefined> =>
      ((await host.ask('events')) as EventRecord[]).find(
        (event) => event.decision === decision && Date.parse(event.at) >= from.getTime(),
      );
    const failed = `nobody has noticed: ${name}`;
    return await this.stage.wait(look, { everyMs: lookEveryMs, timeoutMs: decideMs, failed });
  }

  private async whole(place: ClusterPlace): Promise<void> {
    const look = async (): Promise<true | undefined> => {
      const replicas = answered(await fetchAll(withHosts(place)));
      return (
        replicas.some(({ role, release }) => role === 'primary' && release.inSync?.length === 3) || undefined
      );
    };
    const failed = 'not all hosts have a guest';
    await this.stage.wait(look, { everyMs: lookEveryMs, timeoutMs: wholeMs, failed });
  }
}

/** Two seconds without an answer are enough for a demo; one's own service may need longer. */
function configure(directory: string): void {
  editConfig(directory, { guard: { silentMs: 2 * second } });
}

function longestWait({ gaps }: Tally, fromMs: number, toMs: number): number {
  const own = gaps.filter((gap) => gap.endMs > fromMs && gap.startMs < toMs);
  return Math.round(Math.max(0, ...own.map((gap) => gap.endMs - gap.startMs)));
}

function lines(report: TroubleReport): string[] {
  const head = ['TROUBLE', 'AT', 'NOTICED BY', 'AFTER', 'DONE', 'CLIENT WAITED', 'NEXT', 'WHY'];
  const rows = report.troubles.map((seen) => [
    ...[seen.trouble, seen.node, seen.source, `${seen.after_ms} ms`, seen.decision],
    ...[`${seen.waited_ms} ms`, seen.next, seen.reason],
  ]);
  return [
    ...aligned([head, ...rows]),
    '',
    `writes acknowledged   ${report.acked}`,
    `writes lost           ${report.lost}`,
    `wrong replies         ${report.wrong}`,
    `connection survived   ${report.connection_survived ? 'yes' : 'no'}`,
    `result                ${report.ok ? 'ok' : 'FAILED'}`,
  ];
}

await runProgram({
  help: troubleDemoHelp,
  options: () => troubleDemoOptions(process.env, randomInt(2 ** 32)),
  show: (options) => new TroubleDemo(options),
  lines,
});

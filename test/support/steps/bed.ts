/** A real cluster with a client that writes over one connection, and one that waits for a queue. Steps take it, so that they share one boot. */
import type { Test } from 'tap';

import { WaitingClient } from '../../chaos/waiting-client.js';
import { redis } from '../../chaos/workloads.js';
import type { RemoteClient } from '../../../cluster/demo/remote-client.js';
import { reach } from '../../../cluster/demo/stage.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { waitUntil } from '../../../src/lib/time.js';
import { falcon, LiveCluster } from '../live-cluster.js';
import { mountVolumes } from '../power-cut.js';
import { expectNothingLost, expectServed } from '../serving.js';

export const answerMs = 40_000;
export const fillMs = 60_000;

export type Step = (t: Test, bed: Bed) => Promise<void>;

/** The primary, once every member has a guest and a failure is tolerated. */
export async function withProtection(cluster: LiveCluster): Promise<ReplicaStatus> {
  let primary = await cluster.primary(0, fillMs);
  const holds = async (): Promise<boolean> => {
    primary = await cluster.primary(0, fillMs);
    const { tolerated = 0, members = [] } = primary.protection ?? {};
    return (
      tolerated > 0 &&
      members.every(({ standing }) => ['in-sync', 'out-of-sync', 'witness'].includes(standing))
    );
  };
  if (await waitUntil(holds, { timeoutMs: fillMs, everyMs: 100 })) return primary;
  throw new Error(`not protected: ${JSON.stringify(primary.protection)}`);
}

interface BedOptions {
  /** Each host gets a file system of its own. */
  readonly volumes?: boolean;
  /** The writer's pause between a reply and its next requests. */
  readonly thinkMs?: number;
  /** Before the first start. */
  readonly prepare?: (cluster: LiveCluster) => void;
}

export class Bed {
  readonly cluster: LiveCluster;
  /** Of the hosts that have a file system of their own. */
  images = new Map<string, string>();
  private readonly thinkMs: number;
  private writer: RemoteClient | null = null;
  private waiter: WaitingClient | null = null;
  private connections = 0;

  private constructor(cluster: LiveCluster, thinkMs: number) {
    this.cluster = cluster;
    this.thinkMs = thinkMs;
  }

  /** `args`: of `falcon init`. */
  static async start(
    t: Test,
    args: string[],
    { volumes = false, thinkMs = 0, prepare }: BedOptions = {},
  ): Promise<Bed> {
    const bed = new Bed(await LiveCluster.init(t, ...args), thinkMs);
    const { cluster } = bed;
    if (volumes) bed.images = mountVolumes(t, cluster);
    prepare?.(cluster);
    t.teardown(() => Promise.all([bed.writer?.stop(), bed.waiter?.close()]));
    t.match(await cluster.up(), { status: 0 });
    await bed.connect();
    return bed;
  }

  get client(): RemoteClient {
    if (this.writer === null) throw new Error('no client is connected');
    return this.writer;
  }

  /** A step that fails leaves a cluster of which the later ones could tell nothing. */
  async run(t: Test, steps: Record<string, Step>): Promise<void> {
    for (const [name, step] of Object.entries(steps)) {
      await t.test(name, { timeout: 300_000 }, (t) => step(t, this));
      if (!t.passing()) return;
    }
  }

  async connect(): Promise<void> {
    this.writer = await this.cluster.client(++this.connections, 4, { thinkMs: this.thinkMs });
    await this.writer.say('write', answerMs);
    const { netns, host } = reach(this.cluster.place);
    this.waiter = new WaitingClient(['ip', 'netns', 'exec', netns, ...redis.client(host)], redis.waiting);
    await this.waiter.wait();
  }

  /** The writer reads everything back, and leaves. From then on the guest has an open request, and responds to nobody. */
  async onlyWait(t: Test): Promise<void> {
    if (this.writer !== null) {
      await expectNothingLost(t, this.writer);
      await this.writer.stop();
      this.writer = null;
    }
    await t.resolves(this.waiter!.wake(), 'the waiting client has kept its connection');
    await this.waiter!.wait();
  }

  /** Before the guest ends. */
  async disconnect(t: Test): Promise<void> {
    await this.onlyWait(t);
    await this.waiter!.close();
  }

  async expectServed(t: Test): Promise<void> {
    await expectServed(t, this.client);
  }

  protected(): Promise<ReplicaStatus> {
    return withProtection(this.cluster);
  }

  async backupsOf(primary: ReplicaStatus): Promise<ReplicaStatus[]> {
    return (await this.cluster.replicas()).filter(({ node }) => node !== primary.node);
  }

  async expectHealth(t: Test, wanted: RegExp): Promise<void> {
    let line = '';
    const says = async (): Promise<boolean> =>
      wanted.test((line = (await falcon('health', this.cluster.directory)).out));
    await waitUntil(says, { timeoutMs: answerMs, everyMs: 200 });
    t.match(line, wanted);
  }
}

export const down: Step = async (t, bed) => {
  await bed.disconnect(t);
  t.match(await bed.cluster.down(), { status: 0 });
  t.same(bed.cluster.leftovers(), []);
};

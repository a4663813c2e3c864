/** The daemons of a site: the real scheduler, owner watch and exchange of snapshots, on the engine of engine.ts. */
import { adminRequests } from '../../../src/api/admin/admin-requests.js';
import { dispatch } from '../../../src/api/admin/request-table.js';
import { machineIdentity } from '../../../src/api/archive/repository-state.js';
import { snapshotsIn } from '../../../src/api/archive/snapshot-paths.js';
import { qemuVmOf } from '../../../src/api/directory/vm-shape.js';
import { ArchiveScheduler, type SchedulerPorts } from '../../../src/daemon/archive/scheduler.js';
import type { ReplicaEngine } from '../../../src/engine/replica.js';
import type { ClusterRecord } from '../../../src/guest/record.js';
import type { Isolation } from '../../../src/guest/verdict.js';
import { bounds } from '../../../src/lib/bounds.js';
import { formats, version } from '../../../src/lib/formats.js';
import type { SideJob } from '../../../src/lib/side-job.js';
import { readStores, storeAt, syncStores } from '../../../src/operations/archive/snapshot-sync.js';
import { passTime } from './clock.js';
import { Engine } from './engine.js';
import { quiet, untilIdle } from './programs.js';
import type { Host, Site } from './site.js';

export class Daemons {
  readonly engine: Engine;
  /** Whether the guest has booted, and reaches its clients. */
  serves = false;
  private isolation: Isolation | null = null;
  private readonly schedulers = new Map<Host, ArchiveScheduler>();
  /** It lets the primary's scheduler look at the time. */
  poll: () => void = () => undefined;

  constructor(site: Site) {
    passTime(2 * bounds.leaderlessMs);
    this.engine = new Engine(site);
    for (const host of this.engine.members) this.schedulers.set(host, this.schedulerOf(host));
    const job = { every: (_ms: number, poll: () => void) => (this.poll = poll), defer: () => undefined };
    this.primary.start(job as unknown as SideJob);
    site.daemons = this;
  }

  /** The guest boots as soon as it is not isolated. */
  async boot(): Promise<void> {
    if (this.isolation !== null) await this.watchOwner();
    // The repository has not answered, and another server may yet.
    if (this.isolation?.replacedBy === null) {
      passTime(bounds.ownerRetryMs);
      await this.watchOwner();
    }
    this.serves = this.isolation === null;
    if (this.serves) await this.engine.boot();
  }

  /** Does all that the daemons would do in time, and stops them. */
  async stop(): Promise<void> {
    await this.watchOwner();
    this.poll();
    await untilIdle();
    const stores = this.engine.members.map(({ name, isServer, directory }) =>
      storeAt(name, isServer ? 'server' : 'witness', snapshotsIn(directory), null),
    );
    await syncStores(await readStores(stores), quiet);
    this.engine.site.daemons = null;
  }

  answer(host: Host, method: string, params: object): unknown {
    const { primary, site } = this.engine;
    const { handlers, status } = this.schedulers.get(host)!;
    if (method !== 'status') return dispatch(adminRequests, handlers, { method, params });
    return {
      ...{ node: host.name, role: host === primary ? 'primary' : 'backup', view: site.view, peers: [] },
      ...{ version, formats, protection: this.verdict, schedule: status ?? undefined },
      ...{ power: { desired: 'running', lastHalt: null }, slowdowns: [], detection: { recentElections: 0 } },
    };
  }

  private get primary(): ArchiveScheduler {
    return this.schedulers.get(this.engine.primary)!;
  }

  /** No QEMU runs, so backups read the images as those of a VM that is off. */
  private get verdict(): object {
    return { outage: 'stopped', members: this.engine.members.map(() => ({ standing: 'in-sync' })) };
  }

  /** An answer may change the record, and the watch then asks again. */
  private async watchOwner(): Promise<void> {
    for (let before; before !== this.engine.record;) {
      before = this.engine.record;
      this.primary.owner.look();
      await untilIdle();
    }
  }

  private schedulerOf(host: Host): ArchiveScheduler {
    const { engine } = this;
    const leads = host === engine.primary;
    const commit = (part: Partial<ClusterRecord>): Promise<string> => {
      engine.commit(part);
      return Promise.resolve('done');
    };
    const record = Object.defineProperty({ commit, propose: commit }, 'current', {
      get: () => engine.record,
    });
    const isolate = (isolation: Isolation | null): void => void (leads && (this.isolation = isolation));
    return new ArchiveScheduler({
      engine: {
        ...{ role: leads ? 'primary' : 'backup', core: { status: { view: engine.site.view } } },
        vm: { record, isolate, verdict: () => this.verdict },
      } as unknown as ReplicaEngine,
      recorder: { record: (event: unknown) => event } as unknown as SchedulerPorts['recorder'],
      ...{ cluster: engine.site.cluster, machine: machineIdentity(qemuVmOf(host.place.config)) },
      ...{ directory: host.directory, node: host.name, nodeDirectory: host.nodeDirectory },
      ...{ notify: () => undefined, warn: quiet.say },
    });
  }
}

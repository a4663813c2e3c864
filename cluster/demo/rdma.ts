/**
 * The whole design: Redis in a KVM guest with a disk, replicated over RDMA, through a planned leadership transfer,
 * a failover and a resync. A client on one TCP connection and a look into the disk image judge the result.
 */
import { execFileSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { fileURLToPath } from 'node:url';

import { type ClusterPlace, diskPlaces, loadConfig, nodeNamed } from '../../src/api/directory/cluster.js';
import { verdictOf } from '../../src/api/admin/protection.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { fetchAll, primaryOf } from '../../src/operations/replicas.js';
import { withHosts } from '../../src/hosts/open-cluster.js';
import { FalconError } from '../../src/lib/errors.js';
import { keyName, valueOf } from './key-client.js';
import { rdmaDemoHelp, rdmaDemoOptions, type RdmaDemoOptions } from './options.js';
import { bedSettings, runInBed } from './rdma-bed.js';
import { makeRdmaReport, type RdmaReport, rdmaReportLines } from './rdma-report.js';
import type { RemoteClient } from './remote-client.js';
import { encodeCommand } from './resp.js';
import { editConfig, limits, runProgram, Stage } from './stage.js';

const machine = { name: 'demo', accelerator: 'kvm', fabric: 'verbs', memory: '128M', disk: '16M' };
const writesPerPrimary = 20;
const thinkMs = 50;
const patience = { everyMs: 500, timeoutMs: 60_000 };

class RdmaDemo {
  private readonly options: RdmaDemoOptions;
  private readonly stage: Stage;
  private client: RemoteClient | null = null;

  constructor(options: RdmaDemoOptions) {
    this.options = options;
    const limitMs = limits.startMs + limits.reviveMs + limits.verifyMs;
    this.stage = new Stage({ name: 'demo', limitMs, logs: options.logs });
  }

  /** Errors: START_FAILED, INTERRUPTED. */
  async run(): Promise<RdmaReport> {
    const { stage } = this;
    const { seed, release } = this.options;
    const flags = Object.entries({ ...machine, release }).flatMap(([name, value]) => [`--${name}`, value]);
    const place = await stage.start(flags, (directory) => this.configure(directory));
    const client = (this.client = await stage.connect(place, { seed, depth: 1, thinkMs }));
    await stage.ask(client, 'write', limits.clientMs);
    await this.awaitWrites(client);

    const first = await this.protectedPrimary(place, 0);
    await stage.checked(['transfer-leader', place.directory]);
    await this.awaitWrites(client);

    const second = await this.protectedPrimary(place, first.view);
    stage.kill(second);
    await this.awaitWrites(client);

    await stage.ask(client, 'rest', limits.clientMs);
    await stage.bringBack(second.node);
    const last = await this.protectedPrimary(place, second.view);
    stage.say('reading everything back');
    const tally = await stage.ask(client, 'verify', limits.verifyMs);

    await stage.down();
    const [disk] = diskPlaces(place, nodeNamed(place.config, last.node));
    const onDisk = writesInImage(disk!.path, seed);
    return makeRdmaReport({ seed, primaries: [first, second, last], tally, onDisk });
  }

  async end(failed: boolean): Promise<void> {
    await this.client?.stop();
    await this.stage.end(failed);
  }

  private configure(directory: string): void {
    const { devices, guests } = this.options;
    const config = loadConfig(directory);
    const nodes = config.nodes.map((node, i) => ({
      ...node,
      vm: i < guests,
      rdma: { ...node.rdma, device: devices[i % devices.length] },
    }));
    editConfig(directory, { nodes, ...(process.env['SOFTROCE'] === '1' ? bedSettings(config) : {}) });
  }

  /** Waits until `writesPerPrimary` more writes are acknowledged. */
  private async awaitWrites(client: RemoteClient): Promise<void> {
    const { stage } = this;
    const before = await stage.ask(client, 'tally', limits.clientMs);
    const enough = async (): Promise<number | undefined> => {
      const { acked, alive, trouble } = await stage.ask(client, 'tally', limits.clientMs);
      if (!alive) throw new FalconError('START_FAILED', `the client: ${trouble.join('; ')}`);
      return acked >= before.acked + writesPerPrimary ? acked : undefined;
    };
    const acked = await stage.wait(enough, { ...patience, failed: 'too few writes are acknowledged' });
    stage.say(`${acked} writes acknowledged`);
  }

  /** The primary of a view above `view`, once it reports that the VM tolerates a host failure. */
  private async protectedPrimary(place: ClusterPlace, view: number): Promise<ReplicaStatus> {
    const look = async (): Promise<ReplicaStatus | undefined> => {
      const found = primaryOf(await fetchAll(withHosts(place)));
      return found !== null && found.view > view && verdictOf(found).tolerated > 0 ? found : undefined;
    };
    const primary = await this.stage.wait(look, { ...patience, failed: 'the VM is not protected' });
    this.stage.say(`${primary.node} is primary of view ${primary.view}, and the VM is protected`);
    return primary;
  }
}

/**
 * How many of the client's writes are intact in Redis's append-only file. Redis answers reads from memory, so
 * they would not reveal a disk block that replication has missed.
 */
function writesInImage(image: string, seed: number): number {
  const file = execFileSync('/sbin/debugfs', ['-R', 'cat /appendonlydir/appendonly.aof.1.incr.aof', image], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const keys = new Set(Array.from(file.toString().matchAll(/key:(\d+)/g), ([, n]) => Number(n)));
  return [...keys].filter((n) => file.indexOf(encodeCommand(['SET', keyName(n), valueOf(seed, n)])) >= 0)
    .length;
}

await runProgram({
  help: rdmaDemoHelp,
  options: () => rdmaDemoOptions(process.env, randomInt(2 ** 32)),
  delegate: (options) =>
    options.devices.length > 0 ? null : runInBed(fileURLToPath(import.meta.url), options),
  show: (options) => new RdmaDemo(options),
  lines: rdmaReportLines,
});

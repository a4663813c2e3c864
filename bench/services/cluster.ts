/** Three hosts in network namespaces, run by the CLI, daemon and QEMU of one checkout. */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { outputOf } from '../../test/chaos/programs.js';
import { fetchStatus } from '../../src/api/admin/client.js';
import { clientNamespace, nodePaths } from '../../src/api/directory/cluster.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { FalconError } from '../../src/lib/errors.js';
import { signal } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { monotonicMs } from '../../src/lib/time.js';
import { limits } from './constants.js';
import type { HostProcess } from './cpu.js';
import { cliPath, type Replication } from './options.js';
import type { GuestSetup, Target } from './target.js';
import {
  type ClusterFigures,
  isProtected,
  primaryAmong,
  unprotectedEventsIn,
  watchCluster,
} from './watch.js';

export interface Deployment extends Replication {
  readonly checkout: string;
  readonly lan?: string;
}

/** The part of falcon.json that every version writes. */
interface Identity {
  readonly cluster: string;
  readonly vm: object;
  readonly nodes: readonly { readonly name: string }[];
}

export class Cluster implements Target {
  readonly scratch: string;
  private readonly directory: string;
  private readonly setup: GuestSetup;
  private readonly deployment: Deployment;
  /** Variables for the CLI, and so for the hosts that it starts. */
  private environment: readonly string[] = [];

  constructor(scratch: string, setup: GuestSetup, deployment: Deployment) {
    this.scratch = scratch;
    this.directory = join(scratch, 'c');
    this.setup = setup;
    this.deployment = deployment;
  }

  get netns(): string {
    return clientNamespace(this.identity().cluster);
  }

  async start(): Promise<void> {
    const { image, machine, interrupt } = this.setup;
    const { fabric, backups, lan, witness, fsyncMs } = this.deployment;
    const options = [
      ...['--memory', `${machine.memoryMiB}M`, '--cpus', `${machine.cpus}`],
      ...['--accelerator', machine.accelerator, '--fabric', fabric],
      ...(backups === 'default' ? [] : ['--backups', backups]),
      ...(lan === undefined ? [] : ['--lan', lan]),
    ];
    if (image.kind === 'installed') {
      await this.falcon('import', image.path, '--port', `${image.port}`, '--ready', 'agent', ...options);
    } else {
      const disk = image.diskMiB === null ? [] : ['--disk', `${image.diskMiB}M`];
      await this.falcon('init', '--kernel', image.kernel, '--initrd', image.initrd, ...disk, ...options);
    }
    if (image.kind === 'bare')
      this.configure({ vm: { ...this.identity().vm, ready: 'started', readyAfterMs: limits.settleMs } });
    if (witness) this.makeWitness();
    if (fsyncMs > 0) await this.slowFsync(fsyncMs);
    interrupt.check();
    await this.falcon('up');
  }

  async stop(): Promise<void> {
    if (!existsSync(join(this.directory, 'falcon.json'))) return;
    // Versions without --force always cut the power.
    const hasForce = (await this.falcon('down', '--help')).includes('--force');
    await this.falcon('down', ...(hasForce ? ['--force'] : []));
  }

  /** Waits until the VM is protected and every host but a witness has a guest. */
  async settle(): Promise<void> {
    const { interrupt } = this.setup;
    const deadline = monotonicMs() + limits.readyMs;
    await interrupt.pause(limits.settleMs);
    while (monotonicMs() < deadline) {
      interrupt.check();
      const replicas = await this.replicas();
      const primary = replicas.find(isProtected);
      if (primary?.peers.filter(({ guest }) => !guest).length === Number(this.deployment.witness)) return;
      await interrupt.pause(limits.retryMs);
    }
    throw new FalconError('START_FAILED', `the VM is not protected after ${limits.readyMs} ms`);
  }

  async processes(): Promise<HostProcess[]> {
    return (await this.replicas()).flatMap((replica) => {
      const role = replica.role === 'primary' ? 'primary' : 'backups';
      const { qmpSocket } = nodePaths(this.directory, replica.node);
      const daemon: HostProcess = { role, pid: replica.pid, qmpSocket: null };
      return replica.guest.pid === null ? [daemon] : [daemon, { role, pid: replica.guest.pid, qmpSocket }];
    });
  }

  watch<T>(load: () => Promise<T>): Promise<[T, ClusterFigures]> {
    return watchCluster(this, load);
  }

  status(node: string): Promise<ReplicaStatus> {
    return fetchStatus(nodePaths(this.directory, node).adminSocket);
  }

  replicas(except?: string): Promise<ReplicaStatus[]> {
    const nodes = this.identity().nodes.filter(({ name }) => name !== except);
    return Promise.all(nodes.map(({ name }) => this.status(name)));
  }

  unprotectedEvents(): string[] {
    return unprotectedEventsIn(this.directory, this.identity().nodes);
  }

  /** Returns the name of the host. */
  async killPrimary(): Promise<string> {
    return this.kill(primaryAmong(await this.replicas()));
  }

  /** Returns the name of the host. */
  async killBackup(): Promise<string> {
    const backup = (await this.replicas()).find(({ role, guest }) => role === 'backup' && guest.pid !== null);
    if (backup === undefined) throw new Error('no backup has a guest');
    return this.kill(backup);
  }

  async transferLeadership(): Promise<void> {
    await this.falcon('transfer-leader');
  }

  async revive(node: string): Promise<void> {
    await outputOf([join(this.deployment.checkout, 'cluster/hosts/net'), 'heal', this.directory, node]);
    await this.falcon('up', '--node', node);
  }

  /** No FIN or RST reaches a peer. */
  private kill({ node, index, pid, guest }: ReplicaStatus): string {
    const pids = guest.pid === null ? [pid] : [pid, guest.pid];
    const switches = this.netns.replace(/client$/, 'lan');
    const input = `link set lan${index + 1} nomaster\nlink set rep${index + 1} nomaster\n`;
    // Cutting the links takes milliseconds, and a host dies at one instant.
    for (const one of pids) signal(one, 'SIGSTOP');
    try {
      execFileSync('ip', ['-n', switches, '-batch', '-'], { input });
    } finally {
      for (const one of pids) signal(one, 'SIGKILL');
    }
    return node;
  }

  private makeWitness(): void {
    const config = this.identity();
    const nodes = config.nodes.map((node, at) =>
      at === config.nodes.length - 1 ? { ...node, vm: false } : node,
    );
    this.configure({ nodes });
  }

  private configure(change: Partial<Identity>): void {
    writeFileSync(join(this.directory, 'falcon.json'), JSON.stringify({ ...this.identity(), ...change }));
  }

  private async slowFsync(ms: number): Promise<void> {
    const library = join(this.scratch, 'slow-fsync.so');
    const source = join(repositoryRoot, 'bench/services/slow-fsync.c');
    await outputOf(['cc', '-shared', '-fPIC', `-DDELAY_MS=${ms}`, '-o', library, source]);
    this.environment = [`LD_PRELOAD=${library}`];
  }

  private identity(): Identity {
    return JSON.parse(readFileSync(join(this.directory, 'falcon.json'), 'utf8')) as Identity;
  }

  private falcon(verb: string, ...args: string[]): Promise<string> {
    const cli = join(this.deployment.checkout, cliPath);
    const command = [process.execPath, cli, verb, this.directory, ...args];
    return outputOf(['env', ...this.environment, ...command], limits.commandMs);
  }
}

/** The cluster under test: its CLI, its status, and the links and processes of its hosts. */
import { dirname, join } from 'node:path';

import { type ClusterPlace, loadConfig, nodePaths } from '../../src/api/directory/cluster.js';
import { findDaemon } from '../../src/api/host/lifecycle.js';
import type { ReplicaStatus, StatusRow } from '../../src/api/admin/status.js';
import { fetchAll, primaryOf } from '../../src/operations/replicas.js';
import { withHosts } from '../../src/hosts/open-cluster.js';
import { signal } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { monotonicMs } from '../../src/lib/time.js';
import { seconds } from '../../cluster/demo/stage.js';
import { SlowFsync } from '../faults/slow-fsync.js';
import { isVolume, mountVolume } from '../faults/volumes.js';
import { type Argv, execute, outputOf, type Result } from './programs.js';
import { type RunState, StepAborted } from './run-state.js';

const cli = join(repositoryRoot, 'dist/src/cli/main.js');
const netScript = join(repositoryRoot, 'cluster/hosts/net');

function lastLineOf({ stdout, stderr }: Result): string {
  return (stderr || stdout).trim().split('\n').at(-1) ?? '';
}

export class Cluster {
  readonly directory: string;
  readonly slowFsync: SlowFsync;
  /** The member that the operator has stopped or killed. */
  absent: string | null = null;
  private readonly run: RunState;
  private readonly ownVolumes: boolean;

  /** `ownVolumes`: each host gets a file system for its log and one for its images. */
  constructor(directory: string, run: RunState, ownVolumes: boolean) {
    this.directory = directory;
    this.slowFsync = new SlowFsync(join(dirname(directory), 'fsync'));
    this.run = run;
    this.ownVolumes = ownVolumes;
  }

  get id(): string {
    return this.place.config.cluster.slice(-8);
  }

  get witness(): string | null {
    return this.place.config.nodes.find(({ vm }) => !vm)?.name ?? null;
  }

  /** The present members that run a guest. */
  get guests(): string[] {
    return this.present.filter((name) => name !== this.witness);
  }

  get place(): ClusterPlace {
    return { directory: this.directory, config: loadConfig(this.directory) };
  }

  get present(): string[] {
    return this.place.config.nodes.map(({ name }) => name).filter((name) => name !== this.absent);
  }

  /** `name`: the command, with the flags that it is counted by. Returns its output; aborts the step if it fails. */
  async falcon(name: string, args: readonly string[] = [], expected = 0): Promise<string> {
    const startedMs = monotonicMs();
    const result = await this.attempt(name, args);
    const { status, stdout } = result;
    this.run.checker.commandEnded({ name, startedMs, status, expected, stderr: lastLineOf(result) });
    if (status !== expected) throw new StepAborted();
    return stdout;
  }

  /** A command that may fail. */
  async attempt(name: string, args: readonly string[]): Promise<Result> {
    this.run.check();
    this.run.announce(`  falcon ${[name, ...args].join(' ')}`);
    const startedMs = monotonicMs();
    const result = await execute(this.commandLine(name, args));
    this.run.interrupt.check();
    this.run.record(
      `  exit ${result.status} after ${seconds(monotonicMs() - startedMs)} s: ${lastLineOf(result)}`,
    );
    return result;
  }

  /** How long the CLI takes to load under the present load. */
  async cliStartupMs(): Promise<number> {
    const startedMs = monotonicMs();
    await outputOf([process.execPath, cli, '--version']);
    return monotonicMs() - startedMs;
  }

  statuses(): Promise<StatusRow[]> {
    return fetchAll(withHosts(this.place));
  }

  /** Waits until the primary's status satisfies `wanted`. No daemon may exit meanwhile. */
  primaryWith(what: string, wanted: (primary: ReplicaStatus) => boolean): Promise<ReplicaStatus> {
    return this.run.until(what, async () => {
      const exited = this.present.find((node) => findDaemon(this.directory, node) === null);
      if (exited !== undefined) throw new Error(`the daemon of ${exited} exited by itself`);
      const primary = primaryOf(await this.statuses());
      return primary !== null && wanted(primary) && primary;
    });
  }

  tolerant(): Promise<ReplicaStatus> {
    return this.primaryWith(
      'a failure to be tolerated',
      ({ protection }) => (protection?.tolerated ?? 0) >= 1,
    );
  }

  /** Waits until the VM serves, a backup is in sync if one is present, and every present member votes and is ready. */
  async settled(): Promise<ReplicaStatus> {
    const primary = await this.primaryWith('all present members to be ready', ({ protection }) => {
      if (!protection?.serving) return false;
      const members = protection.members.filter(({ node }) => node !== this.absent);
      return (
        members.every(
          ({ votes, standing }) => votes && ['in-sync', 'out-of-sync', 'witness'].includes(standing),
        ) &&
        members.filter(({ standing }) => standing === 'in-sync').length >= Math.min(2, this.guests.length)
      );
    });
    this.run.checker.recovered();
    return primary;
  }

  hasVolumes(node: string): boolean {
    return isVolume(nodePaths(this.directory, node).wal);
  }

  /** For a member that has not run yet. */
  provideVolumes(node: string): void {
    if (!this.ownVolumes) return;
    const { wal, disks } = nodePaths(this.directory, node);
    for (const path of node === this.witness ? [wal] : [wal, disks])
      mountVolume(path, dirname(this.directory));
  }

  /** An empty host takes the place of a running member. */
  async replace(node: string): Promise<void> {
    await this.falcon('member replace --stop', ['--node', node]);
    this.provideVolumes(node);
    await this.falcon('up --node', [node]);
  }

  /** Cuts the links first, so that no FIN or RST tells the other hosts. */
  async killHost(node: string): Promise<void> {
    this.absent = node;
    await this.disconnectHost(node);
    const pids = await outputOf(['ip', 'netns', 'pids', this.netnsOf(node)]);
    for (const pid of pids.match(/\d+/g) ?? []) signal(Number(pid), 'SIGKILL');
  }

  netnsOf(node: string): string {
    return `falcon-${this.id}-${node}`;
  }

  async disconnectHost(node: string): Promise<void> {
    await outputOf([netScript, 'partition', this.id, node]);
  }

  async reconnectHost(node: string): Promise<void> {
    await outputOf([netScript, 'heal', this.id, node]);
  }

  /** Cleans up, also after a violation or a signal. */
  async destroy(): Promise<void> {
    await outputOf(this.commandLine('down --force', []));
  }

  private commandLine(name: string, args: readonly string[]): Argv {
    const words = name.split(' ');
    const verbs = words.filter((word) => !word.startsWith('--'));
    const program = ['env', `LD_PRELOAD=${this.slowFsync.library}`, process.execPath, cli] as const;
    return [...program, ...verbs, this.directory, ...words.slice(verbs.length), ...args];
  }
}

/**
 * A libvirt host and a client on one LAN, in network namespaces of their own. A cluster that appears in `cluster` is cabled
 * to that LAN, as its hosts would be.
 */
import { type ChildProcess, execFile, execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { promisify } from 'node:util';

import { Domain, Libvirt } from '../../src/adapters/libvirt/virsh.js';
import { loadConfig } from '../../src/api/directory/cluster.js';
import { FalconError } from '../../src/lib/errors.js';
import { signal } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';

export const guestAddress = '10.77.1.10';
/** Not a usual name, because `falcon protect` outside the namespace joins this machine's bridge of that name. */
const bridge = 'br-shop';
const clientAddress = '10.77.1.200/24';
const startMs = 60_000;
const lookMs = 100;

const ip = (line: string): void => void execFileSync('ip', line.split(' '), { stdio: 'pipe' });

export class LibvirtHost {
  readonly directory = realpathSync(mkdtempSync(join(tmpdir(), 'falcon-libvirt-')));
  readonly cluster = join(this.directory, 'c');
  /** QEMU's user may enter it. */
  readonly images = join(this.directory, 'images');
  readonly uri = `qemu+unix:///system?socket=${this.directory}/run/libvirt-sock`;
  readonly libvirt = new Libvirt(this.uri);
  readonly netns = basename(this.directory);
  readonly clientNetns = `${this.netns}-client`;
  private daemon: ChildProcess | null = null;
  private cabler: NodeJS.Timeout | undefined;
  private readonly system: readonly string[];

  /** `system`: a command that runs its arguments in another Debian, whose libvirt is then used. */
  constructor(system: readonly string[] = []) {
    this.system = system;
  }

  async start(): Promise<void> {
    const { netns, clientNetns } = this;
    const packages = join(repositoryRoot, 'cluster/demo/libvirt-packages');
    execFileSync(join(repositoryRoot, 'cluster/setup'), [packages], { stdio: ['ignore', 2, 2] });
    mkdirSync(this.images);
    chmodSync(this.directory, 0o755);
    for (const name of [netns, clientNetns]) ip(`netns add ${name}`);
    ip(`-n ${netns} link set lo up`);
    ip(`-n ${netns} link add ${bridge} up type bridge`);
    ip(`-n ${netns} link add client up master ${bridge} type veth peer name cl0 netns ${clientNetns}`);
    ip(`-n ${clientNetns} address add ${clientAddress} dev cl0`);
    ip(`-n ${clientNetns} link set cl0 up`);
    this.cabler = setInterval(() => this.cable(), lookMs);
    await this.startDaemon();
  }

  get daemonPid(): number {
    return this.daemon!.pid!;
  }

  /** Also after it was killed. */
  async startDaemon(): Promise<void> {
    const program = join(repositoryRoot, 'cluster/demo/libvirtd');
    this.daemon = spawn('ip', ['netns', 'exec', this.netns, ...this.system, program, this.directory], {
      stdio: 'ignore',
      detached: true,
    });
    const answers = (): Promise<boolean> => this.libvirt.names().then(Boolean, () => false);
    if (!(await waitUntil(answers, { timeoutMs: startMs, everyMs: lookMs })))
      throw new FalconError('START_FAILED', 'libvirtd does not answer');
  }

  /** Defines and starts what virt-install makes by default for Debian, with these further options. */
  async install(name: string, options: readonly string[]): Promise<Domain> {
    const { stdout } = await promisify(execFile)(
      'env',
      [
        ...[...this.system, 'virt-install'],
        ...['--quiet', '--connect', this.uri, '--name', name, '--osinfo', 'debian11', '--virt-type', 'qemu'],
        ...['--import', '--network', `bridge=${bridge}`, '--noautoconsole', '--print-xml', ...options],
      ],
      // Debian's own Python has its modules.
      { env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin', XDG_CACHE_HOME: this.directory } },
    );
    await this.libvirt.define(stdout.slice(stdout.indexOf('<domain')));
    const domain = new Domain(this.libvirt, name);
    await domain.run('start');
    return domain;
  }

  /** Of a domain that is active. */
  qemuPid(name: string): number {
    return Number(readFileSync(join(this.directory, 'run/qemu', `${name}.pid`), 'utf8'));
  }

  /** Ends all processes in its namespaces, and the cluster's. */
  async end(): Promise<void> {
    clearInterval(this.cabler);
    const cli = join(repositoryRoot, 'dist/src/cli/main.js');
    if (existsSync(join(this.cluster, 'falcon.json')))
      spawnSync(process.execPath, [cli, 'down', this.cluster, '--force']);
    const ended =
      this.daemon?.exitCode === null && this.daemon.signalCode === null && once(this.daemon, 'exit');
    for (const name of [this.netns, this.clientNetns]) {
      const pids = spawnSync('ip', ['netns', 'pids', name], { encoding: 'utf8' }).stdout.match(/\d+/g) ?? [];
      for (const pid of pids) signal(Number(pid), 'SIGKILL');
      spawnSync('ip', ['netns', 'delete', name]);
    }
    if (ended !== false) await ended;
    rmSync(this.directory, { recursive: true, force: true });
  }

  private cable(): void {
    try {
      const { cluster, uplinks } = loadConfig(this.cluster);
      if (uplinks !== undefined) return;
      const id = cluster.slice(-8);
      // A start of all replicas makes the LAN anew.
      if (spawnSync('ip', ['-n', this.netns, 'link', 'show', `up${id}`]).status === 0) return;
      ip(`-n falcon-${id}-lan link show lan0`);
      ip(
        `-n ${this.netns} link add up${id} up master ${bridge} type veth peer name libvirt netns falcon-${id}-lan`,
      );
      ip(`-n falcon-${id}-lan link set libvirt up master lan0`);
    } catch {
      // There is no cluster, or no LAN yet.
    }
  }
}

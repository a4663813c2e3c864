/**
 * Debian machines with systemd, sshd and Falcon's package, on one LAN: containers with processes, mounts, a host name and a
 * network of their own. They have nothing in common but the LAN and the kernel.
 *
 * Each has a bridge br0, which its cable and its own address are on. The operator is on the LAN, too, and has a key for ssh.
 */
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import {
  chmodSync,
  closeSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { StockHosts, type StockOptions } from './stock-hosts.js';

/** With 30 s for STP. */
const bootMs = 90_000;
const stopMs = 30_000;
const commandMs = 300_000;
const operatorAddress = '10.88.0.100';

/** Behind it the process that made the folder. */
const folders = '/var/tmp/falcon-machines-';
const booter = join(repositoryRoot, 'test/machines/boot');

export interface Ran {
  readonly status: number | null;
  readonly out: string;
  readonly err: string;
}

export interface MachineOptions {
  readonly names: readonly string[];
  /** The package to install; null: none. */
  readonly deb: string | null;
  /** A folder of this machine that all of them have as /var/lib/falcon-shared. */
  readonly shared?: string;
  /** They have Debian's libvirt and QEMU too. */
  readonly libvirt?: boolean;
  /** They have Debian's Cockpit too. */
  readonly cockpit?: boolean;
  /** By name, those with Debian 13 instead of 12, and the package that they have. */
  readonly trixie?: Readonly<Record<string, string>>;
  /** By name, those that have an RPM instead. */
  readonly rpm?: Readonly<Record<string, string>>;
  /** Absent: /etc/hosts lists all machines, and each has the operator's ssh key. */
  readonly stock?: StockOptions;
}

/** Why there can be none here; null: there can. */
export function whyNoMachines(): string | null {
  if (process.geteuid?.() !== 0) return 'needs root';
  const probe = spawnSync('unshare', ['--mount', 'true']);
  return probe.status === 0 ? null : 'needs to mount file systems';
}

export class Machines {
  readonly id = randomBytes(3).toString('hex');
  readonly names: readonly string[];
  private readonly folder: string;
  /** By machine, its file system's folders, the uppermost first. */
  private readonly layers: ReadonlyMap<string, readonly string[]>;
  private readonly running = new Map<string, ChildProcess>();
  private readonly cabled = new Set<string>();

  private readonly shared: string | null;
  private readonly stock: StockHosts | undefined;

  private constructor({ names, deb, trixie = {}, rpm = {}, shared, stock, ...has }: MachineOptions) {
    this.names = names;
    this.shared = shared ?? null;
    const extras = (['libvirt', 'cockpit'] as const).flatMap((name) => (has[name] ? `--${name}` : []));
    const common = layersOf('bookworm', deb, extras);
    const layersFor = (name: string): string[] => {
      if (name in trixie) return layersOf('trixie', trixie[name]!, extras);
      if (stock?.networkManager.includes(name))
        return layersOf('bookworm', deb, [...extras, '--network-manager']);
      return name in rpm ? layersOf('bookworm', rpm[name]!, extras) : common;
    };
    this.layers = new Map(names.map((name) => [name, layersFor(name)]));
    removeRemains();
    this.folder = mkdtempSync(`${folders}${process.pid}-`);
    this.stock =
      stock &&
      new StockHosts(stock, {
        folder: this.folder,
        addresses: new Map(names.map((name) => [name, this.address(name)])),
        nameServer: { space: this.operator, address: operatorAddress },
      });
  }

  /** All of them, booted, with sshd. */
  static async start(options: MachineOptions): Promise<Machines> {
    const machines = new Machines(options);
    try {
      machines.makeLan();
      machines.makeKeys();
      machines.stock?.start();
      await Promise.all(machines.names.map((name) => machines.boot(name)));
      return machines;
    } catch (error) {
      await machines.stop();
      throw error;
    }
  }

  /** On the LAN. */
  address(name: string): string {
    return `10.88.0.${this.names.indexOf(name) + 1}`;
  }

  /** The file system of a machine. */
  root(name: string): string {
    return join(this.folder, name, 'root');
  }

  get operator(): string {
    return this.spaceOf('op');
  }

  /** For commands of the operator. */
  get environment(): NodeJS.ProcessEnv {
    return { ...process.env, FALCON_SSH: `ssh -F ${join(this.folder, 'ssh_config')}` };
  }

  async boot(name: string): Promise<void> {
    const root = this.root(name);
    const own = join(this.folder, name);
    if (!isMounted(root)) {
      for (const part of ['upper', 'work', 'root']) mkdirSync(join(own, part), { recursive: true });
      const dirs = `lowerdir=${this.layers.get(name)?.join(':')},upperdir=${own}/upper,workdir=${own}/work`;
      execFileSync('mount', ['-t', 'overlay', 'overlay', '-o', dirs, root]);
      this.furnish(name);
      this.stock?.furnish(name, root);
    }
    this.stock?.beforeBoot(name, this.spaceOf(name));
    const console = openSync(join(own, 'console.log'), 'a');
    const words = [
      ...['--quiet', '--boot', '--register=no', '--keep-unit', '--capability=all', '--private-users=no'],
      ...['--resolv-conf=off', '--timezone=off', '--link-journal=no', '--bind=/dev/net/tun'],
      ...(this.shared === null ? [] : [`--bind=${this.shared}:/var/lib/falcon-shared`]),
      '--system-call-filter=landlock_create_ruleset landlock_add_rule landlock_restrict_self',
      `--directory=${root}`,
      `--machine=falcon-${this.id}-${name}`,
      `--hostname=${name}`,
      `--network-namespace-path=/run/netns/${this.spaceOf(name)}`,
      // For the systemd of Debian 13, where this machine still has the first version of control groups.
      'SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1',
    ];
    this.plug(name, 'up');
    const child = spawn(booter, [this.spaceOf(name), ...words], {
      stdio: ['pipe', console, console],
      detached: true,
    });
    closeSync(console);
    this.running.set(name, child);
    // What is sent to a machine without a network is lost, and sent again later and later.
    const soon = ['-o', 'ConnectTimeout=2'];
    const up = (): boolean => this.ssh(name, 'systemctl is-system-running --wait', soon).out.trim() !== '';
    if (!(await waitUntil(up, { timeoutMs: bootMs, everyMs: 200 })))
      throw new Error(
        `${name} does not boot: ${readFileSync(join(own, 'console.log'), 'utf8').slice(-2000)}`,
      );
  }

  /** As if its power failed: nothing answers for it any more, not even its kernel. */
  async kill(name: string): Promise<void> {
    this.plug(name, 'down');
    await this.end(name, 'SIGKILL');
  }

  /** Joins two machines directly, as `cable0` with 10.0.0.1 and 10.0.0.2. */
  addCable(one: string, other: string): void {
    const pair = ['cable0', 'type', 'veth', 'peer', 'name', 'cable0', 'netns', this.spaceOf(other)];
    execFileSync('ip', ['-n', this.spaceOf(one), 'link', 'add', ...pair]);
    for (const [i, name] of [one, other].entries()) {
      const input = `address add 10.0.0.${i + 1}/24 dev cable0\nlink set cable0 up\n`;
      execFileSync('ip', ['-n', this.spaceOf(name), '-batch', '-'], { input });
    }
    this.cabled.add(one).add(other);
  }

  /** All its cables. */
  plug(name: string, state: 'up' | 'down'): void {
    const port = `p${this.names.indexOf(name)}`;
    execFileSync('ip', ['-n', this.spaceOf('lan'), 'link', 'set', port, state]);
    if (this.cabled.has(name)) execFileSync('ip', ['-n', this.spaceOf(name), 'link', 'set', 'cable0', state]);
  }

  /** As an operator shuts it down. */
  async shutDown(name: string): Promise<void> {
    await this.end(name, 'SIGTERM');
  }

  private async end(name: string, signal: NodeJS.Signals): Promise<void> {
    const child = this.running.get(name);
    this.running.delete(name);
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const ended = new Promise<boolean>((resolve) => child.once('exit', () => resolve(true)));
    const powerOff = (): void => void child.stdin?.end();
    if (signal === 'SIGKILL') powerOff();
    else child.kill(signal);
    const timer = setTimeout(powerOff, commandMs);
    await ended;
    clearTimeout(timer);
    const gone = (): boolean => execFileSync('ip', ['netns', 'pids', this.spaceOf(name)]).length === 0;
    if (!(await waitUntil(gone, { timeoutMs: stopMs, everyMs: 20 }))) throw new Error(`${name} lives on`);
  }

  /** What the machine has written to its console. */
  console(name: string): string {
    return readFileSync(join(this.folder, name, 'console.log'), 'utf8');
  }

  /** A command on a machine, as root. */
  ssh(name: string, command: string, options: readonly string[] = []): Ran {
    return this.run(['ssh', '-F', join(this.folder, 'ssh_config'), ...options, `root@${name}`, command]);
  }

  /** The output of a command that must succeed on a machine. */
  output(name: string, command: string): string {
    const { status, out, err } = this.ssh(name, command);
    if (status !== 0) throw new Error(`${name}: ${command}: ${status}: ${out}${err}`);
    return out;
  }

  /** `falcon` on the operator's machine, as it was built here. */
  falcon(...words: string[]): Ran {
    return this.run([process.execPath, join(repositoryRoot, 'dist/src/cli/main.js'), ...words]);
  }

  /** On the operator's machine. */
  run(words: readonly string[]): Ran {
    const ran = spawnSync('ip', ['netns', 'exec', this.operator, ...words], {
      encoding: 'utf8',
      env: this.environment,
      timeout: commandMs,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    return { status: ran.status, out: ran.stdout, err: ran.stderr };
  }

  async stop(): Promise<void> {
    this.stock?.stop();
    await Promise.all(this.names.map((name) => this.end(name, 'SIGKILL')));
    for (const name of this.names)
      if (isMounted(this.root(name))) spawnSync('umount', ['-l', this.root(name)]);
    for (const name of this.names) spawnSync(booter, ['--remove', this.spaceOf(name)]);
    for (const name of [...this.names, 'op', 'lan']) spawnSync('ip', ['netns', 'delete', this.spaceOf(name)]);
    rmSync(this.folder, { recursive: true, force: true });
  }

  /** The network namespace of a machine, and with it all of its processes. */
  spaceOf(name: string): string {
    return `fm-${this.id}-${name}`;
  }

  private makeLan(): void {
    writeFileSync(join(this.folder, 'id'), this.id);
    const lan = this.spaceOf('lan');
    const lines = (space: string, text: string): void => {
      execFileSync('ip', ['-n', space, '-batch', '-'], { input: text });
    };
    execFileSync('ip', ['netns', 'add', lan]);
    lines(lan, 'link add lan0 type bridge forward_delay 0 mcast_snooping 0\nlink set lan0 up\n');
    for (const [i, name] of [...this.names, 'op'].entries()) {
      const space = this.spaceOf(name);
      execFileSync('ip', ['netns', 'add', space]);
      lines(
        lan,
        `link add p${i} type veth peer name eth0 netns ${space}\nlink set p${i} master lan0\nlink set p${i} up\n`,
      );
      const address = name === 'op' ? operatorAddress : this.address(name);
      lines(
        space,
        `link set lo up\nlink add br0 type bridge forward_delay 0 mcast_snooping 0\nlink set eth0 master br0\n` +
          `link set eth0 up\naddr add ${address}/24 dev br0\nlink set br0 up\n`,
      );
    }
  }

  private makeKeys(): void {
    const key = join(this.folder, 'key');
    execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', key]);
    const known = this.names.map((name) => {
      const own = join(this.folder, `host-${name}`);
      execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', own]);
      return `${name},${this.address(name)} ${readFileSync(`${own}.pub`, 'utf8')}`;
    });
    writeFileSync(join(this.folder, 'known_hosts'), known.join(''));
    const hosts = this.names.map((name) => `Host ${name}\n  HostName ${this.address(name)}\n`);
    const common = `Host *\n  IdentityFile ${key}\n  UserKnownHostsFile ${join(this.folder, 'known_hosts')}\n  HostKeyAlgorithms ssh-ed25519\n`;
    writeFileSync(join(this.folder, 'ssh_config'), [...hosts, common].join(''));
  }

  /** Keys, and what a machine without a console and a time server need not start. */
  private furnish(name: string): void {
    const root = this.root(name);
    // Each layer was installed by itself, and the one with libvirt hides that dpkg knows Falcon.
    const installed = this.layers.get(name)?.find((layer) => existsSync(join(layer, 'usr/bin/falcon')));
    const status = 'var/lib/dpkg/status';
    if (installed !== undefined) writeFileSync(join(root, status), readFileSync(join(installed, status)));
    mkdirSync(join(root, 'root/.ssh'), { recursive: true, mode: 0o700 });
    writeFileSync(join(root, 'root/.ssh/authorized_keys'), readFileSync(join(this.folder, 'key.pub')));
    const key = join(root, 'etc/ssh/ssh_host_ed25519_key');
    writeFileSync(key, readFileSync(join(this.folder, `host-${name}`)));
    chmodSync(key, 0o600);
    writeFileSync(join(root, 'etc/hostname'), `${name}\n`);
    // For `falcon` on the machine itself.
    writeFileSync(join(root, 'root/.ssh/id_ed25519'), readFileSync(join(this.folder, 'key')), {
      mode: 0o600,
    });
    writeFileSync(join(root, 'root/.ssh/known_hosts'), readFileSync(join(this.folder, 'known_hosts')));
    const hosts = this.names.map((other) => `${this.address(other)} ${other}\n`);
    writeFileSync(join(root, 'etc/hosts'), ['127.0.0.1 localhost\n', ...hosts].join(''));
    keepBootId(root);
  }
}

/** A unit's sandbox mounts /proc again, which hides the container's boot id. Its daemons would all count as one machine. */
function keepBootId(root: string): void {
  const [bootId, copy] = ['/proc/sys/kernel/random/boot_id', '/run/boot-id'];
  // The container's own file is deleted, so nothing can be mounted from it or over it.
  const remount = `cp ${bootId} ${copy} && umount ${bootId} && mount --bind ${copy} ${bootId}`;
  const files = {
    'etc/systemd/system/boot-id.service': `[Unit]\nDefaultDependencies=no\nBefore=sysinit.target\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=sh -c '${remount}'\n`,
    'etc/systemd/system/sysinit.target.d/boot-id.conf': '[Unit]\nWants=boot-id.service\n',
    'etc/systemd/system/falcond@.service.d/boot-id.conf': `[Service]\nBindReadOnlyPaths=${copy}:${bootId}\n`,
  };
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  }
}

function layersOf(release: string, deb: string | null, extras: readonly string[]): string[] {
  const builder = join(repositoryRoot, 'test/machines/root');
  const printed = execFileSync(builder, ['--release', release, ...extras, ...(deb === null ? [] : [deb])], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
    timeout: 2 * commandMs,
  });
  return printed.trim().split('\n');
}

/** What a test has left that was ended before it could tidy up. */
function removeRemains(): void {
  const [parent, prefix] = [dirname(folders), basename(folders)];
  for (const name of readdirSync(parent).filter((entry) => entry.startsWith(prefix))) {
    const pid = Number(name.slice(prefix.length).split('-')[0]);
    if (existsSync(`/proc/${pid}`)) continue;
    const folder = join(parent, name);
    for (const machine of readdirSync(folder)) spawnSync('umount', ['-l', join(folder, machine, 'root')]);
    const id = existsSync(join(folder, 'id')) ? readFileSync(join(folder, 'id'), 'utf8') : '-';
    const spaces = execFileSync('ip', ['netns', 'list'], { encoding: 'utf8' }).match(/^fm-\S+/gm) ?? [];
    for (const space of spaces.filter((one) => one.startsWith(`fm-${id}-`))) {
      spawnSync('ip', ['netns', 'delete', space]);
      spawnSync(booter, ['--remove', space]);
    }
    rmSync(folder, { recursive: true, force: true });
  }
}

function isMounted(path: string): boolean {
  return spawnSync('mountpoint', ['-q', path]).status === 0;
}

/**
 * Hosts for `--host` without a system of their own: network namespaces, each with its own /var/lib and /dev/shm, behind a
 * program in the place of ssh. They run this build, without systemd. All have the bridges br0, which joins them, and br1.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { signal } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from './directory.js';

const ip = (line: string): string => execFileSync('ip', line.split(' '), { encoding: 'utf8' });

export class FakeHosts {
  readonly names = ['h1', 'h2', 'h3'];
  private readonly lan: string;
  private readonly id = `fake-${randomBytes(3).toString('hex')}`;
  private readonly folder: string;

  /** Sets FALCON_SSH until the test ends. `restricted`: as sshd does for a key with Falcon's forced command. */
  constructor(t: Parameters<typeof temporaryDirectory>[0], { restricted = false } = {}) {
    this.folder = temporaryDirectory(t);
    this.lan = `${this.id}-lan`;
    t.teardown(() => this.remove());
    ip(`netns add ${this.lan}`);
    for (const step of ['link add lan0 type bridge', 'addr add 10.78.0.100/24 dev lan0', 'link set lan0 up'])
      ip(`-n ${this.lan} ${step}`);
    for (const [index, name] of this.names.entries()) this.makeHost(name, index + 1);
    for (const [name, main] of [
      ['falcon', 'cli'],
      ['falcon-host', 'hosts'],
    ] as const)
      this.script(name, `exec "${process.execPath}" "${repositoryRoot}/dist/src/${main}/main.js" "$@"`);
    this.script(
      'ssh',
      `for word; do host=$command; command=$word; done
[ ! -L "${this.folder}/$host" ] || host=$(readlink "${this.folder}/$host")
[ ! -e "${this.folder}/$host/away" ] || { echo "No route to host" >&2; exit 255; }
echo "Welcome to $host"
${restricted ? 'export SSH_ORIGINAL_COMMAND="$command"; command="falcon-host restricted"' : ''}
PATH="${this.folder}:$PATH" exec ip netns exec "${this.id}-$host" sh -ec \\
  "mount --bind ${this.folder}/$host/lib /var/lib; mount --bind /dev/shm/${this.id}/$host /dev/shm; $command"`,
    );
    process.env['FALCON_SSH'] = join(this.folder, 'ssh');
  }

  /** The options that put a cluster on them. */
  get options(): string[] {
    return [...this.names.flatMap((name, i) => ['--host', `${name}=10.78.0.${i + 1}`]), '--bridge', 'br0'];
  }

  /** What the host has as /var/lib/falcon. */
  clustersOf(name: string): string {
    return join(this.folder, name, 'lib/falcon');
  }

  /** Runs `ip` on that host. */
  ip(name: string, line: string): string {
    return ip(`-n ${this.id}-${name} ${line}`);
  }

  /** Gives the host a second name for ssh. */
  alias(name: string, other: string): void {
    symlinkSync(name, join(this.folder, other));
  }

  /** Whether ssh reaches it. */
  setReachable(name: string, reachable: boolean): void {
    const flag = join(this.folder, name, 'away');
    if (reachable) rmSync(flag);
    else writeFileSync(flag, '');
  }

  taps(name: string): string[] {
    return ip(`-n ${this.id}-${name} -brief link show type tun`).match(/^\S+/gm) ?? [];
  }

  private makeHost(name: string, number: number): void {
    const namespace = `${this.id}-${name}`;
    mkdirSync(join(this.folder, name, 'lib'), { recursive: true, mode: 0o755 });
    mkdirSync(`/dev/shm/${this.id}/${name}`, { recursive: true, mode: 0o755 });
    ip(`netns add ${namespace}`);
    ip(`-n ${this.lan} link add ${name} master lan0 up type veth peer name eth0 netns ${namespace}`);
    const bridges = ['br0', 'br1'].map((bridge) => `link add ${bridge} up type bridge`);
    for (const step of [
      ...bridges,
      'link set lo up',
      'link set eth0 master br0 up',
      `addr add 10.78.0.${number}/24 dev br0`,
    ])
      ip(`-n ${namespace} ${step}`);
  }

  private script(name: string, body: string): void {
    writeFileSync(join(this.folder, name), `#!/bin/sh\n${body}\n`, { mode: 0o755 });
  }

  private remove(): void {
    delete process.env['FALCON_SSH'];
    for (const namespace of ip('netns list').match(new RegExp(`^${this.id}-\\S+`, 'gm')) ?? []) {
      for (const pid of ip(`netns pids ${namespace}`).match(/\d+/g) ?? []) signal(Number(pid), 'SIGKILL');
      ip(`netns delete ${namespace}`);
    }
    rmSync(`/dev/shm/${this.id}`, { recursive: true, force: true });
  }
}

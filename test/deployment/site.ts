/**
 * README's deployment: two servers with libvirt and a cable between them, and a witness. Each is a stock Debian with the package and
 * the firewall of the manual. h1 also filters bridged traffic as Proxmox VE does, and h2 has NetworkManager's bridge, with STP.
 */
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import type { Test } from 'tap';

import { guestAddress } from '../../cluster/demo/libvirt-host.js';
import type { ReplicaStatus, StatusRow } from '../../src/api/admin/status.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { primaryOf } from '../../src/operations/replicas.js';
import { startProgram } from '../support/consoles.js';
import { runLong } from '../support/live-cluster.js';
import { libvirtSetUp } from '../support/libvirt-set-up.js';
import { Machines } from '../support/machines.js';

export const hosts = ['h1', 'h2', 'h3'] as const;
const images = '/var/lib/libvirt/images';
const patienceMs = 300_000;
/** README's commands run on h1, and the tests watch from h3. */
const stock = { networkManager: ['h2'], withKeys: ['h1', 'h3'] };
const statefulBridge = `table inet bridged {
  chain forward {
    type filter hook forward priority 0
    ct state invalid drop
    ct state established,related accept
  }
}`;

function build(script: string, ...args: string[]): string {
  return execFileSync(join(repositoryRoot, script), args, { encoding: 'utf8' }).trim();
}

/** The first code block of that language under a heading. */
export function codeBlock(file: string, heading: string, language: string): string {
  const text = readFileSync(join(repositoryRoot, file), 'utf8');
  const section = text.split(`# ${heading}\n`)[1] ?? '';
  const block = section.split(`\`\`\`${language}\n`)[1]?.split('```')[0];
  if (block === undefined) throw new Error(`${file} has no ${language} block under "${heading}"`);
  return block;
}

export class Site {
  readonly machines: Machines;
  private readonly t: Test;
  private session: ReturnType<typeof startProgram> | null = null;
  private bootId = '';

  private constructor(t: Test, machines: Machines) {
    this.t = t;
    this.machines = machines;
  }

  static async start(t: Test): Promise<Site> {
    const deb = build('cluster/package/build', '--for-tests');
    const site = new Site(t, await Machines.start({ names: hosts, deb, libvirt: true, stock }));
    t.teardown(() => {
      site.keepJournals();
      return site.machines.stop();
    });
    site.machines.addCable('h1', 'h2');
    const input = codeBlock('docs/operating/requirements.md', 'Network', 'nft');
    const inside = (name: string, ...words: string[]): string[] => [
      'netns',
      'exec',
      site.machines.spaceOf(name),
      ...words,
    ];
    for (const name of hosts) execFileSync('ip', inside(name, 'nft', '-f', '-'), { input });
    execFileSync('ip', inside('h1', 'sysctl', '-qw', 'net.bridge.bridge-nf-call-iptables=1'));
    execFileSync('ip', inside('h1', 'nft', '-f', '-'), { input: statefulBridge });
    await Promise.all(['h1', 'h2'].map((name) => site.on(name, libvirtSetUp)));
    return site;
  }

  /** Throws unless it succeeds. */
  async on(name: string, command: string): Promise<string> {
    const { status, out, err } = await this.attempt(name, command);
    if (status !== 0) throw new Error(`${name}: ${command}: exit code ${status}: ${out}${err}`);
    return out;
  }

  attempt(name: string, command: string): ReturnType<typeof runLong> {
    const ssh = this.machines.environment['FALCON_SSH']!.split(' ');
    const words = ['netns', 'exec', this.machines.operator, ...ssh, `root@${name}`, command];
    return runLong('ip', words, {}, 2 * patienceMs);
  }

  /** At once, as configuration management does. */
  onAll(command: string): Promise<string[]> {
    return Promise.all(hosts.map((name) => this.on(name, command)));
  }

  /** The guest of test/hardware, as the domain `shop` on h1. */
  async startDomain(): Promise<void> {
    const { machines } = this;
    copyFileSync(
      join(build('test/hardware/build'), 'boot.img'),
      join(machines.root('h1'), images, 'shop.img'),
    );
    const network = guestAddress.replace(/\d+$/, '');
    execFileSync('ip', ['-n', machines.operator, 'address', 'add', `${network}100/24`, 'dev', 'br0']);
    await this.on('h1', `ip address add ${network}1/24 dev br0`);
    await this.on(
      'h1',
      'virt-install --name shop --osinfo debian11 --virt-type qemu --import --memory 384 --vcpus 2 ' +
        '--boot uefi,firmware.feature0.name=secure-boot,firmware.feature0.enabled=no ' +
        `--tpm emulator,model=tpm-crb,version=2.0 --disk ${images}/shop.img --network bridge=br0 --graphics none --noautoconsole`,
    );
    await this.awaitBoot();
    // libvirt finds the guest's address in the host's ARP table.
    await this.on('h1', `bash -c ': </dev/tcp/${guestAddress}/23'`);
  }

  /** Connects to another boot than the last. */
  async awaitBoot(): Promise<void> {
    const netns = ['netns', 'exec', this.machines.operator];
    const ask = `exec 3<>/dev/tcp/${guestAddress}/23 && echo 'cat /proc/sys/kernel/random/boot_id; exit' >&3 && cat <&3`;
    const before = this.bootId;
    await this.until('the guest does not boot', async () => {
      this.bootId = (await runLong('ip', [...netns, 'timeout', '3', 'bash', '-c', ask])).out;
      return this.bootId !== '' && this.bootId !== before;
    });
    this.session = startProgram(this.t, 'ip', [...netns, 'busybox', 'nc', guestAddress, '23']);
  }

  /** In the guest, over the one connection that was opened after its boot. */
  async shell(line: string): Promise<string> {
    this.session!.input.write(`{ ${line}\n} 2>&1; echo =end=\n`);
    return (await this.session!.out.expect(/^([^]*?)=end=\n/)).trim();
  }

  async until(complaint: string, holds: () => Promise<boolean>): Promise<void> {
    if (!(await waitUntil(holds, { timeoutMs: patienceMs, everyMs: 1000 }))) throw new Error(complaint);
  }

  async awaitProtection(): Promise<void> {
    let said = '';
    const isProtected = async (): Promise<boolean> => {
      said = (await this.attempt('h3', 'falcon health shop')).out;
      return said.startsWith('PROTECTED');
    };
    if (!(await waitUntil(isProtected, { timeoutMs: patienceMs, everyMs: 1000 }))) throw new Error(said);
  }

  /** The STP states of the ports of a host's bridge. */
  async portStates(name: string): Promise<string[]> {
    const ports = JSON.parse(await this.on(name, 'bridge -json link show')) as {
      master: string;
      state: string;
    }[];
    return ports.filter(({ master }) => master === 'br0').map(({ state }) => state);
  }

  async primary(): Promise<ReplicaStatus> {
    return primaryOf(JSON.parse(await this.on('h3', 'falcon status shop --json')) as StatusRow[])!;
  }

  /** Until the servers replicate from that address of h2. */
  awaitPath(from: string): Promise<void> {
    const row = new RegExp(`^h2-h1 +${from.replaceAll('.', '\\.')} .* active`, 'm');
    const isInUse = async (): Promise<boolean> => row.test(await this.on('h3', 'falcon status shop'));
    return this.until(`the servers do not use ${from}`, isInUse);
  }

  /** What h1 sends on the servers' cable is lost, and the carrier stays. Returns the repair. */
  cutCable(): () => void {
    const qdisc = (...words: string[]): void =>
      void execFileSync('tc', ['-n', this.machines.spaceOf('h1'), 'qdisc', ...words]);
    qdisc('add', 'dev', 'cable0', 'root', 'pfifo', 'limit', '0');
    return () => qdisc('delete', 'dev', 'cable0', 'root');
  }

  private keepJournals(): void {
    const folder = process.env['LOGS'];
    if (folder === undefined) return;
    for (const name of hosts) {
      const { out } = this.machines.ssh(name, 'journalctl -u "falcon*" -o short-precise', [
        '-o',
        'ConnectTimeout=2',
      ]);
      writeFileSync(join(folder, `${name}.log`), out);
      writeFileSync(join(folder, `${name}.console`), this.machines.console(name));
    }
  }
}

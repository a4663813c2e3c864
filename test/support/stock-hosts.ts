/** What an installed server has, and a bare container lacks: its own /etc/hosts, DNS, NetworkManager, and its own ssh key. */
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

export interface StockOptions {
  /** The machines whose br0 NetworkManager makes at each boot. It has NetworkManager's defaults, and so STP. */
  readonly networkManager: readonly string[];
  /** The machines whose root has an ssh key. The other machines accept it, and its own does not. */
  readonly withKeys: readonly string[];
}

export interface StockLan {
  /** Where the keys are kept. */
  readonly folder: string;
  readonly addresses: ReadonlyMap<string, string>;
  /** The network namespace and the address of the DNS server. */
  readonly nameServer: { readonly space: string; readonly address: string };
}

const domain = 'example.test';

export class StockHosts {
  private readonly options: StockOptions;
  private readonly lan: StockLan;
  private dns: ChildProcess | null = null;

  constructor(options: StockOptions, lan: StockLan) {
    this.options = options;
    this.lan = lan;
  }

  /** The DNS server knows only the machines, and forwards nothing. */
  start(): void {
    const { addresses, nameServer } = this.lan;
    for (const name of this.options.withKeys)
      execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', this.keyOf(name)]);
    const dnsmasq = [
      ...['dnsmasq', '--no-daemon', '--conf-file=/dev/null', '--no-resolv', '--no-hosts', '--local=/#/'],
      ...[...addresses].map(([name, address]) => `--host-record=${name}.${domain},${address}`),
    ];
    const words = ['netns', 'exec', nameServer.space, 'setpriv', '--pdeathsig', 'KILL', ...dnsmasq];
    this.dns = spawn('ip', words, { stdio: 'ignore' });
  }

  stop(): void {
    this.dns?.kill('SIGKILL');
  }

  /** Changes a file system that `Machines` has furnished. */
  furnish(name: string, root: string): void {
    const read = (path: string): string => readFileSync(join(root, path), 'utf8');
    const write = (path: string, text: string, mode = 0o644): void => {
      mkdirSync(dirname(join(root, path)), { recursive: true });
      rmSync(join(root, path), { force: true });
      writeFileSync(join(root, path), text, { mode });
    };
    const { networkManager, withKeys } = this.options;
    // As the installers of Debian and Ubuntu write it.
    write(
      'etc/hosts',
      `127.0.0.1\tlocalhost\n127.0.1.1\t${name}\n::1\tlocalhost ip6-localhost ip6-loopback\n`,
    );
    write('etc/resolv.conf', `search ${domain}\nnameserver ${this.lan.nameServer.address}\n`);

    const others = withKeys.filter((other) => other !== name);
    const keys = others.map((other) => readFileSync(`${this.keyOf(other)}.pub`, 'utf8'));
    write('root/.ssh/authorized_keys', [read('root/.ssh/authorized_keys'), ...keys].join(''));
    const known = read('root/.ssh/known_hosts').split('\n');
    write('root/.ssh/known_hosts', known.filter((line) => !line.startsWith(`${name},`)).join('\n'));
    if (withKeys.includes(name)) write('root/.ssh/id_ed25519', readFileSync(this.keyOf(name), 'utf8'), 0o600);
    else rmSync(join(root, 'root/.ssh/id_ed25519'));

    if (!networkManager.includes(name)) return;
    for (const [id, lines] of Object.entries(this.connectionsOf(name))) {
      const text = ['[connection]', `id=${id}`, `interface-name=${id}`, ...lines, ''].join('\n');
      write(`etc/NetworkManager/system-connections/${id}.nmconnection`, text, 0o600);
    }
    // `Machines.addCable` gives the cable its address.
    write('etc/NetworkManager/conf.d/cable.conf', '[keyfile]\nunmanaged-devices=interface-name:cable0\n');
  }

  /** A machine's network namespace outlasts its boots, but NetworkManager's bridge must not. */
  beforeBoot(name: string, space: string): void {
    if (this.options.networkManager.includes(name)) spawnSync('ip', ['-n', space, 'link', 'delete', 'br0']);
  }

  private connectionsOf(name: string): Record<string, string[]> {
    const { addresses, nameServer } = this.lan;
    return {
      br0: [
        ...['type=bridge', '[ipv4]', 'method=manual', `address1=${addresses.get(name)}/24`],
        ...[`dns=${nameServer.address}`, `dns-search=${domain}`],
      ],
      eth0: ['type=ethernet', 'master=br0', 'slave-type=bridge'],
    };
  }

  private keyOf(name: string): string {
    return join(this.lan.folder, `key-${name}`);
  }
}

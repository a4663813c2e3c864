/** The small Redis guest as a default virt-install domain, with one connection that counts. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { Session } from '../chaos/programs.js';
import { guestAddress, LibvirtHost } from '../../cluster/demo/libvirt-host.js';
import type { Domain } from '../../src/adapters/libvirt/virsh.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { openCluster } from '../../src/hosts/open-cluster.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { requirePrimary } from '../../src/operations/replicas.js';
import { keepLogs, temporaryDirectory } from './directory.js';
import { runLong } from './live-cluster.js';

const cli = join(repositoryRoot, 'dist/src/cli/main.js');
const commandMs = 300_000;

type Ran = Awaited<ReturnType<typeof runLong>>;

interface Test {
  teardown(handler: () => unknown): void;
}

export class Shop {
  readonly host: LibvirtHost;
  readonly domain: Domain;
  /** For the test's own files. */
  readonly scratch: string;
  private session: Session | null = null;
  private count = 0;

  private constructor(host: LibvirtHost, domain: Domain, scratch: string) {
    this.host = host;
    this.domain = domain;
    this.scratch = scratch;
  }

  /** `options`: for virt-install. */
  static start(t: Test, ...options: string[]): Promise<Shop> {
    return Shop.startOn(new LibvirtHost(), t, options);
  }

  /** `append`: for the kernel's command line. */
  static async startOn(host: LibvirtHost, t: Test, options: readonly string[], append = ''): Promise<Shop> {
    const scratch = temporaryDirectory(t);
    t.teardown(() => {
      keepLogs(host.directory);
      return host.end();
    });
    await host.start();
    const builder = join(repositoryRoot, 'cluster/guest/build');
    const image = execFileSync(builder, ['--disk'], { encoding: 'utf8' }).trim();
    const [kernel, initrd, disk] = ['vmlinux', 'initrd', 'shop.qcow2'].map((name) => join(host.images, name));
    copyFileSync(join(image, 'vmlinux'), kernel!);
    copyFileSync(join(image, 'initrd'), initrd!);
    execFileSync('qemu-img', ['create', '-q', '-f', 'qcow2', disk!, '128M']);
    const manifest = JSON.parse(readFileSync(join(image, 'manifest.json'), 'utf8')) as { append: string };
    const words = `${manifest.append} falcon.ip=${guestAddress}/24 ${append}`;
    const domain = await host.install('shop', [
      ...['--memory', '256', '--vcpus', '1', '--disk', disk!],
      ...['--boot', `kernel=${kernel},initrd=${initrd},kernel_args="${words}"`],
      ...options,
    ]);
    const shop = new Shop(host, domain, scratch);
    t.teardown(() => shop.session?.close());
    await shop.reconnect();
    return shop;
  }

  /** Once the guest serves. Returns the counter that it has then. */
  async reconnect(): Promise<number> {
    await this.session?.close();
    const redis = ['ip', 'netns', 'exec', this.host.clientNetns] as const;
    const serves = async (): Promise<boolean> => {
      const ping = [...redis.slice(1), 'redis-cli', '-h', guestAddress, 'ping'];
      return (await runLong('ip', ping, {}, 5000)).out.includes('PONG');
    };
    if (!(await waitUntil(serves, { timeoutMs: 120_000, everyMs: 200 })))
      throw new Error('the guest does not serve');
    // redis-cli would reconnect in silence.
    const relay = `const s = net.connect(6379, '${guestAddress}'); process.stdin.pipe(s).on('close', process.exit).pipe(process.stdout)`;
    this.session = new Session([...redis, process.execPath, '-e', relay]);
    this.count = Number((await this.session.request('INCRBY n 0')).slice(1));
    return this.count;
  }

  /** Whether the same connection gets the next number. */
  async counts(): Promise<boolean> {
    return (await this.session!.request('INCR n')) === `:${++this.count}`;
  }

  /** Whether a timer of the guest expires. */
  async wakes(): Promise<boolean> {
    return (await this.session!.request('BLPOP nothing 0.2')) === '*-1';
  }

  /** Counts all the time until `work` ends. Throws if a write is lost or repeated. */
  async under<T>(work: Promise<T>): Promise<T> {
    let done = false;
    const ended = work.finally(() => (done = true));
    const wrong = async (): Promise<boolean> => {
      if (!(await this.counts())) throw new Error(`the counter is wrong at ${this.count}`);
      return done;
    };
    const [result] = await Promise.all([ended, waitUntil(wrong, { timeoutMs: Infinity, everyMs: 20 })]);
    return result;
  }

  /** The guest fsyncs every write before it answers. */
  async remember(text: string): Promise<void> {
    await this.session!.request(`SET mark "${text}"`);
  }

  async recall(): Promise<string> {
    // Lua makes a status of it, which is one line.
    return (await this.session!.request("EVAL \"return {ok=redis.call('GET','mark')}\" 0")).slice(1);
  }

  async clockMs(): Promise<number> {
    const script = "local t = redis.call('TIME') return t[1] * 1000 + t[2] / 1000";
    return Number((await this.session!.request(`EVAL "${script}" 0`)).slice(1));
  }

  falcon(args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<Ran> {
    return runLong(process.execPath, [cli, ...args], env, commandMs);
  }

  protect(more: readonly string[] = [], env: NodeJS.ProcessEnv = {}): Promise<Ran> {
    const where = ['--connect', this.host.uri, '--dir', this.host.cluster, '--address', `${guestAddress}/24`];
    return this.falcon(['protect', 'shop', ...where, '--fabric', 'tcp', '--lan', 'learn', ...more], env);
  }

  /** `falcon protect` without an address, in the network namespace of the domain's tap. */
  commandBesideTap(more: readonly string[]): string[] {
    const { netns, uri, cluster } = this.host;
    const options = ['--connect', uri, '--dir', cluster, '--fabric', 'tcp', '--lan', 'learn', ...more];
    return ['nsenter', `--net=/run/netns/${netns}`, process.execPath, cli, 'protect', 'shop', ...options];
  }

  protectBesideTap(more: readonly string[]): Promise<Ran> {
    const [program, ...words] = this.commandBesideTap(more);
    return runLong(program!, words, {}, commandMs);
  }

  unprotect(more: readonly string[] = [], env: NodeJS.ProcessEnv = {}): Promise<Ran> {
    return this.falcon(['unprotect', this.host.cluster, '--connect', this.host.uri, ...more], env);
  }

  primary(): Promise<ReplicaStatus> {
    return requirePrimary(openCluster(this.host.cluster), 'START_FAILED', 'there is no primary');
  }

  async killPrimary(): Promise<void> {
    const { pid, guest } = await this.primary();
    for (const one of [pid, guest.pid!]) process.kill(one, 'SIGKILL');
  }
}

/**
 * An installed Debian runs under libvirt, with an SSH session and pgbench. It is protected, loses its primary's host, is handed back,
 * and in the end has every transaction that pgbench counted.
 */
import { execFile, execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';

import type { Domain } from '../../src/adapters/libvirt/virsh.js';
import { uefi } from '../../src/adapters/qemu/qemu-arguments.js';
import { openCluster } from '../../src/hosts/open-cluster.js';
import { messageOf } from '../../src/lib/errors.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { databaseArguments } from './askers.js';
import { guestAddress, LibvirtHost } from './libvirt-host.js';
import { RemoteProgram } from './remote-client.js';
import type { SessionTally, SessionWord } from './session-client.js';
import { limits, runProgram, Stage } from './stage.js';

const second = 1000;
const bootMs = 600 * second;
const runSeconds = 10;
const database = `postgresql://postgres@${guestAddress}/postgres`;

const help = `usage: make demo-protect [JSON=1]

Starts libvirtd in namespaces of its own, and in it an installed Debian as virt-install makes it, with UEFI, a TPM and SPICE. Under an SSH session
and pgbench, the domain is protected, loses its primary's host, and is handed back to libvirt.

Exit status: 0 if no connection broke and no transaction was lost; 1 if not.`;

interface ProtectReport {
  readonly ok: boolean;
  readonly steps: readonly { readonly step: string; readonly transactions: number }[];
  readonly transactionsStored: number;
  readonly ssh: SessionTally;
}

class ProtectDemo {
  private readonly stage = new Stage({ name: 'demo', limitMs: 3 * bootMs, logs: null });
  private readonly host = new LibvirtHost();
  private ssh: RemoteProgram<SessionWord, SessionTally> | null = null;

  async run(): Promise<ProtectReport> {
    const { stage, host } = this;
    const domain = await this.boot();
    this.ssh = await RemoteProgram.begin(host.clientNetns, 'session-client.js', ['ssh', guestAddress, '22']);
    await stage.ask(this.ssh, 'go', limits.clientMs);
    const steps = [
      await this.underLoad('protect', () => this.protect(domain)),
      await this.underLoad('failover', () => this.killPrimary()),
      await this.underLoad('unprotect', () =>
        stage.checked(['unprotect', host.cluster, '--connect', host.uri]),
      ),
    ];
    const ssh = await stage.ask(this.ssh, 'rest', limits.clientMs);
    const transactionsStored = Number(await this.query('SELECT count(*) FROM pgbench_history'));
    const counted = steps.reduce((sum, { transactions }) => sum + transactions, 0);
    const ok = transactionsStored === counted && ssh.replies > 0 && ssh.wrong + ssh.broken === 0;
    return { ok, steps, transactionsStored, ssh };
  }

  async end(failed: boolean): Promise<void> {
    await this.ssh?.stop();
    await this.host.end();
    await this.stage.end(failed);
  }

  private async boot(): Promise<Domain> {
    const { stage, host } = this;
    const builder = join(repositoryRoot, 'cluster/image/build');
    const image = execFileSync(builder, ['--kernel', 'generic'], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 2],
    });
    await host.start();
    const disk = join(host.images, 'shop.qcow2');
    execFileSync('qemu-img', ['convert', '-f', 'raw', '-O', 'qcow2', image.trim(), disk]);
    stage.say('booting the domain under libvirt');
    const domain = await host.install('shop', [
      '--memory',
      '512',
      '--vcpus',
      '1',
      '--disk',
      disk,
      '--graphics',
      'spice,listen=none',
      ...[
        '--boot',
        `loader=${uefi.code},loader.readonly=yes,loader.type=pflash,nvram.template=${uefi.variables}`,
      ],
      ...['--tpm', 'emulator,model=tpm-crb,backend.version=2.0'],
    ]);
    const answers = (): Promise<string | undefined> => this.query('SELECT 1').catch(() => undefined);
    await stage.wait(answers, { everyMs: second, timeoutMs: bootMs, failed: 'PostgreSQL does not answer' });
    await this.client('pgbench', database, '--initialize', '--quiet', '--init-steps', 'dtGp');
    return domain;
  }

  private async protect(domain: Domain): Promise<void> {
    const { stage, host } = this;
    await stage.checked([
      'protect',
      'shop',
      '--unplug-usb',
      '--connect',
      host.uri,
      '--dir',
      host.cluster,
      '--fabric',
      'tcp',
      '--lan',
      'learn',
    ]);
    stage.say(await host.libvirt.run(['list', '--all', '--title']));
    stage.say(await domain.run('start').catch(messageOf));
  }

  private async killPrimary(): Promise<void> {
    const place = openCluster(this.host.cluster);
    const old = await this.stage.primary(place, 0);
    this.stage.kill(old);
    this.stage.say(`${(await this.stage.primary(place, old.view)).node} has taken over`);
  }

  /** Runs pgbench again and again until the step is over. A run fails if one of its connections breaks. */
  private async underLoad(step: string, work: () => Promise<void>): Promise<ProtectReport['steps'][number]> {
    let [over, transactions] = [false, 0];
    const load = async (): Promise<void> => {
      while (!over) {
        const said = await this.client(
          'pgbench',
          database,
          '--no-vacuum',
          '--client',
          '2',
          '--time',
          String(runSeconds),
        );
        transactions += Number(/actually processed: (\d+)/.exec(said)?.[1]);
      }
    };
    const timed = this.stage
      .pause(2 * second, 'pgbench')
      .then(work)
      .finally(() => (over = true));
    for (const outcome of await Promise.allSettled([timed, load()]))
      if (outcome.status === 'rejected') throw outcome.reason;
    return { step, transactions };
  }

  private query(text: string): Promise<string> {
    return this.client('psql', ...databaseArguments(guestAddress, '5432'), '-c', text);
  }

  private async client(...command: string[]): Promise<string> {
    const words = ['netns', 'exec', this.host.clientNetns, ...command];
    return (await promisify(execFile)('ip', words, { timeout: bootMs })).stdout;
  }
}

function lines({ ok, steps, transactionsStored, ssh }: ProtectReport): string[] {
  return [
    '',
    ...steps.map(({ step, transactions }) => `${step.padEnd(22)}${transactions} transactions`),
    `in the database       ${transactionsStored} transactions`,
    `SSH session           ${ssh.replies} replies, ${ssh.wrong} wrong, ${ssh.broken} broken`,
    `longest wait          ${Math.round(ssh.longestMs)} ms`,
    ...ssh.trouble.map((line) => `trouble               ${line}`),
    `result                ${ok ? 'ok' : 'FAILED'}`,
  ];
}

await runProgram({
  help,
  options: () => ({ json: process.env['JSON'] === '1' }),
  show: () => new ProtectDemo(),
  lines,
});

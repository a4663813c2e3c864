/** The VM as its users see it, from the clients' network namespace. */
import { messageOf } from '../../src/lib/errors.js';
import { monotonicMs } from '../../src/lib/time.js';
import { reach } from '../../cluster/demo/stage.js';
import type { Cluster } from './cluster.js';
import { limits } from './limits.js';
import { type Argv, execute, outputOf, Session } from './programs.js';
import type { RunState } from './run-state.js';
import { WaitingClient } from './waiting-client.js';
import { idsIn, ssh, type Workload } from './workloads.js';
import { Writer } from './writer.js';

const printBootId = 'cat /proc/sys/kernel/random/boot_id';

export class Clients {
  private readonly netns: string;
  private readonly host: string;
  private readonly workloads: readonly Workload[];
  private readonly run: RunState;
  private readonly writers: Writer[] = [];
  private readonly waiting: WaitingClient[] = [];

  constructor(cluster: Cluster, workloads: readonly Workload[], run: RunState) {
    const { netns, host } = reach(cluster.place);
    this.netns = netns;
    this.host = host;
    this.workloads = workloads;
    this.run = run;
  }

  /** Waits for a new boot of the guest, and connects to it. The old connections write for as long as they last. */
  async connectAfterBoot(): Promise<void> {
    const { run, host } = this;
    const newBootId = async (): Promise<string | false> => {
      const id = await this.probe(ssh(host, printBootId));
      return id !== run.checker.bootId && id;
    };
    const bootId = await run.until('the guest to respond with a new boot id', newBootId, limits.retryMs);
    await this.close();
    run.checker.guestSeen(bootId);
    run.announce(`  the guest is up, boot id ${bootId}`);
    await this.connect();
  }

  /** `work` may reset the connections. New ones take their place. */
  async reconnectAfter(work: () => Promise<void>): Promise<void> {
    this.run.checker.allowsResets = true;
    await work();
    await this.close();
    this.run.checker.allowsResets = false;
    await this.connect();
  }

  private async connect(): Promise<void> {
    const { run, host } = this;
    for (const workload of this.workloads) {
      await run.until('the service to start', () => this.probe(workload.prepare(host)), limits.retryMs);
      for (let number = 1; number <= workload.connections; number++) {
        const session = new Session(this.inNamespace(workload.client(host)));
        this.writers.push(new Writer(`${workload.kind} writer ${number}`, session, workload, run));
      }
      const waiting = new WaitingClient(this.inNamespace(workload.client(host)), workload.waiting);
      this.waiting.push(waiting);
      await waiting.wait();
    }
    await this.progress();
    await this.renewWaits();
  }

  /** The same boot of the guest must run as before, and answer the clients that have waited since then. */
  async checkContinuity(): Promise<void> {
    this.run.checker.guestSeen(await this.shell(printBootId));
    this.run.check();
    await this.renewWaits();
  }

  /** Runs `work` while the only open requests are those of the waiting clients. */
  async whileOnlyWaiting(work: () => Promise<void>): Promise<void> {
    for (const writer of this.writers) writer.paused = true;
    try {
      await this.renewWaits();
      await work();
    } finally {
      for (const writer of this.writers) writer.paused = false;
    }
  }

  /** Waits until every connection has completed a write that it sent after this call. */
  async progress(): Promise<void> {
    const nowMs = monotonicMs();
    await this.run.until('all clients to write', () => this.writers.every((one) => one.provenAtMs > nowMs));
  }

  /** Reads everything back from the guest. */
  async audit(): Promise<void> {
    const { checker } = this.run;
    await this.checkContinuity();
    for (const workload of this.workloads) {
      const beganMs = monotonicMs();
      const listed = await outputOf(this.inNamespace(workload.list(this.host)));
      checker.contents('the guest', workload.kind, idsIn(listed, workload.kind), beganMs);
    }
    this.run.check();
  }

  shell(command: string): Promise<string> {
    return outputOf(this.inNamespace(ssh(this.host, command)), limits.responseMs);
  }

  /**
   * Sends so many MiB over a connection of its own, slowly, so that the guest's window stays open and it acknowledges all
   * the time. Throws unless the guest confirms each part. A busy emulated sshd can take minutes for all of them.
   */
  async upload(mebibytes: number): Promise<void> {
    const [pageBytes, partPages, pageMs] = [4096, 64, 12];
    const parts = (mebibytes << 20) / pageBytes / partPages;
    const count = `dd bs=${pageBytes} count=${partPages} iflag=fullblock 2>/dev/null | wc -c`;
    const session = new Session(
      this.inNamespace(ssh(this.host, `for part in $(seq ${parts}); do ${count}; done`)),
    );
    let unsent = parts * partPages;
    const source = setInterval(() => {
      if (unsent-- > 0) session.send('x'.repeat(pageBytes - 1));
    }, pageMs);
    try {
      for (let part = 1; part <= parts; part++) {
        const bytes = await session.inTime(session.response()).catch((error: unknown) => {
          throw new Error(`an upload hangs or breaks in part ${part} of ${parts}: ${messageOf(error)}`);
        });
        if (Number(bytes) !== partPages * pageBytes)
          throw new Error(`a part of an upload has ${bytes} bytes`);
      }
    } finally {
      clearInterval(source);
      await session.close();
    }
  }

  /** Runs a command that ends the guest, and then `awaitBoot`. Such a command may never return. */
  async shutDownBy(command: string, awaitBoot: () => Promise<void>): Promise<void> {
    const session = new Session(this.inNamespace(ssh(this.host, 'exec sh')));
    try {
      await session.request('echo connected');
      this.run.announce(`  in the guest: ${command}`);
      this.run.checker.shutdownOrdered();
      session.send(command);
      await awaitBoot();
    } finally {
      await session.close();
    }
  }

  async close(): Promise<void> {
    await Promise.all([...this.writers.splice(0), ...this.waiting.splice(0)].map((one) => one.close()));
  }

  private async renewWaits(): Promise<void> {
    for (const client of this.waiting) {
      await client.wake();
      this.run.checker.counts.wakeUps++;
      await client.wait();
    }
  }

  private async probe(argv: Argv): Promise<string | false> {
    const { status, stdout } = await execute(this.inNamespace(argv), limits.probeMs);
    return status === 0 && stdout.trim();
  }

  private inNamespace(argv: Argv): Argv {
    return ['ip', 'netns', 'exec', this.netns, ...argv];
  }
}

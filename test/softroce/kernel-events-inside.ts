/**
 * Runs in the soft-RoCE bed, whose stock kernel can be given real errors of its hardware: the replica that hears of them hands over, or gives
 * its guest up. All replicas share that kernel, so only one listens. Prints TAP.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { callDaemon } from '../../src/api/admin/client.js';
import { nodePaths } from '../../src/api/directory/cluster.js';
import type { EventRecord } from '../../src/api/admin/events.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { messageOf } from '../../src/lib/errors.js';
import { signal } from '../../src/lib/processes.js';
import { waitUntil } from '../../src/lib/time.js';
import { FabricCluster } from '../support/fabric-cluster.js';
import { emulatedTiming } from './bed.js';
import { logTails } from './log-tails.js';

const listener = 'h1';
const patienceMs = 120_000;
const comment = (text: string): void => void process.stdout.write(`# ${text.replaceAll('\n', '\n# ')}\n`);

let points = 0;
async function step(name: string, body: () => Promise<void>): Promise<void> {
  try {
    await body();
    process.stdout.write(`ok ${++points} - ${name}\n`);
  } catch (error) {
    comment(error instanceof Error ? (error.stack ?? error.message) : String(error));
    process.stdout.write(`not ok ${++points} - ${name}\n`);
    throw error;
  }
}

function mount(type: string, at: string): void {
  const done = spawnSync('mount', ['-t', type, type, at], { encoding: 'utf8' });
  assert.equal(done.status, 0, done.stderr);
}

/** The address of the middle page of the longest run of free pages, which no allocation is about to take. */
function freePageAddress(): number {
  // /proc/kpageflags holds 64 bits for each page: Linux, Documentation/admin-guide/mm/pagemap.rst.
  const [entryBytes, freeFlag, pageBytes] = [8, 1 << 10, 4096];
  const flags = readFileSync('/proc/kpageflags');
  let longest = { first: 0, length: 0 };
  let length = 0;
  for (let page = 0; page < flags.length / entryBytes; page++) {
    length = (flags.readUInt32LE(page * entryBytes) & freeFlag) === 0 ? 0 : length + 1;
    if (length > longest.length) longest = { first: page + 1 - length, length };
  }
  assert.ok(longest.length > 0, 'the machine has free memory');
  return (longest.first + Math.floor(longest.length / 2)) * pageBytes;
}

/** The kernel takes a page out of use, as it does when memory has failed there. It would kill a process that used the page. */
function failPage(): void {
  writeFileSync('/sys/devices/system/memory/hard_offline_page', `0x${freePageAddress().toString(16)}`);
}

/** A PCI Express port waits for an answer in vain, and goes on: struct aer_error_inj of Linux, include/linux/aer.h's bits. */
function failPort(): void {
  // The port counts because of the disk behind it: on an overlay, a replica depends on every fixed disk.
  const completionTimeout = 0x4000;
  const error = Buffer.alloc(32);
  error.writeUInt8(1, 1); // the device: 00:01.0
  error.writeUInt32LE(completionTimeout, 4);
  writeFileSync('/dev/aer_inject', error);
}

/** What a processor's bank 4 would say: valid, uncorrected, and the processor's state is corrupt. */
function failProcessor(): void {
  const write = (file: string, text: string): void =>
    writeFileSync(join('/sys/kernel/debug/mce-inject', file), `${text}\n`);
  write('flags', 'sw');
  write('status', '0xb200000000010005');
  write('cpu', '0');
  write('bank', '4');
}

class Bed {
  readonly cluster: FabricCluster;

  constructor(cluster: FabricCluster) {
    this.cluster = cluster;
  }

  ask(
    node: string,
    method: 'events' | 'transfer-leader' | 'report' | 'discard',
    params?: object,
  ): Promise<unknown> {
    const { adminSocket } = nodePaths(this.cluster.live.directory, node);
    return callDaemon(adminSocket, method, params, { timeoutMs: patienceMs });
  }

  async listen(): Promise<void> {
    const { cluster } = this;
    const { live } = cluster;
    const before = await live.replica(listener);
    signal(before.pid, 'SIGTERM');
    const file = join(live.directory, 'falcon.json');
    const config = JSON.parse(readFileSync(file, 'utf8')) as Record<string, unknown>;
    writeFileSync(file, JSON.stringify({ ...config, guard: { hardware: true } }));
    const gone = async (): Promise<boolean> =>
      (await live.replicas()).every((one: ReplicaStatus) => one.pid !== before.pid);
    assert.ok(await waitUntil(gone, { timeoutMs: patienceMs, everyMs: 100 }), `${listener} has ended`);
    cluster.launch(listener);
    await cluster.becomes(listener, 'whole', ({ guest }) => guest.state === 'ready');
  }

  /** The listener leads, and hears of `cause`. Returns what it has made of that. */
  async befall(cause: () => void, decision: EventRecord['decision']): Promise<EventRecord> {
    const { cluster } = this;
    await cluster.becomes(listener, 'whole', ({ guest }) => guest.state === 'ready');
    const leads = async (): Promise<boolean> => {
      const { node } = await cluster.primary();
      // A transfer that an emulated machine does not finish in time is abandoned: once more, as an operator would.
      if (node !== listener)
        await this.ask(node, 'transfer-leader', { to: listener }).catch((error: unknown) =>
          comment(messageOf(error)),
        );
      return node === listener;
    };
    assert.ok(await waitUntil(leads, { timeoutMs: patienceMs, everyMs: 1000 }), `${listener} leads`);
    const primary = await cluster.primary();
    assert.equal(primary.node, listener);
    await cluster.goesOn();
    cause();
    const next = await cluster.primary(primary.view);
    assert.notEqual(next.node, listener);
    await cluster.goesOn();
    const events = (await this.ask(listener, 'events')) as EventRecord[];
    const event = events.findLast((one) => one.decision === decision);
    assert.ok(event !== undefined, JSON.stringify(events));
    comment(`${event.source}: ${event.detail}: ${event.decision} after ${event.afterMs} ms`);
    return event;
  }
}

let failed = false;
let directory: string | undefined;
try {
  let bed!: Bed;
  await step('a replica listens to the kernel', async () => {
    mount('tracefs', '/sys/kernel/tracing');
    mount('debugfs', '/sys/kernel/debug');
    const cluster = await FabricCluster.start(
      // Nothing needs stopping: the machine is discarded when this program ends.
      { teardown: () => undefined },
      {
        ...{ fabric: 'shm', timing: emulatedTiming, patienceMs, cut: 'not needed', comment },
        configure: (config) =>
          Object.assign(config, { guard: { hardware: false }, poll: { realtime: false } }),
      },
    );
    bed = new Bed(cluster);
    directory = cluster.live.directory;
    await cluster.primary();
    cluster.keepAsking();
    await cluster.goesOn();
    await bed.listen();
  });
  await step('a page of memory fails: it hands over', async () => {
    const event = await bed.befall(failPage, 'leave');
    assert.match(event.source, /^kernel (trace|log)$/);
    assert.match(event.detail, /recovery action/);
    await bed.ask(listener, 'report', { scope: 'host', severity: 'mended' });
  });
  await step('a PCI Express port has an error: it hands over', async () => {
    const event = await bed.befall(failPort, 'leave');
    assert.match(event.detail, /Uncorrected/);
    await bed.ask(listener, 'report', { scope: 'host', severity: 'mended' });
  });
  await step('a processor fails: its guest is frozen', async () => {
    const event = await bed.befall(failProcessor, 'freeze');
    assert.match(event.detail, /machine check: /i);
    comment(
      readFileSync(nodePaths(bed.cluster.live.directory, listener).log, 'utf8')
        .match(/HOST_EVENTS[^"]*/g)
        ?.join('\n') ?? 'all is watched',
    );
    await bed.cluster.becomes(listener, 'frozen', ({ guest }) => guest.state === 'frozen');
    await bed.ask(listener, 'discard');
    await bed.cluster.becomes(listener, 'whole', ({ guest }) => guest.state === 'ready');
    await bed.cluster.rest();
  });
} catch {
  failed = true;
  if (directory !== undefined) logTails(directory).forEach(comment);
}
process.stdout.write(`1..${points}\n`);
process.exit(failed ? 1 : 0);

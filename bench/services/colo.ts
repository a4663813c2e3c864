/** The same guest under QEMU COLO, set up as docs/COLO-FT.txt of QEMU describes, with the distribution's QEMU. */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import { outputOf } from '../../test/chaos/programs.js';
import { QmpClient } from '../../src/adapters/qemu/qmp.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { limits } from './constants.js';
import { PlainGuest } from './plain.js';
import { withProbe } from './probe.js';
import type { Setup } from './target.js';

/** Falcon's build leaves COLO out. */
const binary = '/usr/bin/qemu-system-x86_64';

/** On the loopback interface of the benchmark's namespace. */
const ports = { input: 9101, secondaryOutput: 9102, primaryOutput: 9103, released: 9104, migration: 9105 };

const listening = (id: string, port: number): string[] => [
  '-chardev',
  `socket,id=${id},host=127.0.0.1,port=${port},server=on,wait=off,nodelay=on`,
];
const connecting = (id: string, port: number): string[] => [
  '-chardev',
  `socket,id=${id},host=127.0.0.1,port=${port},nodelay=on`,
];

const primaryArguments = [
  // colo-fixes.c finds the migration thread by its name.
  ...['-name', 'primary,debug-threads=on'],
  ...listening('input', ports.input),
  ...listening('secondary-output', ports.secondaryOutput),
  ...listening('primary-output', ports.primaryOutput),
  ...connecting('primary-output-peer', ports.primaryOutput),
  ...listening('released', ports.released),
  ...connecting('released-peer', ports.released),
];

const filter = 'netdev=net0,vnet_hdr_support=on';
const secondaryArguments = [
  ...connecting('input', ports.input),
  ...connecting('output', ports.secondaryOutput),
  ...['-object', `filter-redirector,id=from-primary,queue=tx,indev=input,${filter}`],
  ...['-object', `filter-redirector,id=to-primary,queue=rx,outdev=output,${filter}`],
  ...['-object', `filter-rewriter,id=rewriter,queue=all,${filter}`],
  ...['-incoming', `tcp:127.0.0.1:${ports.migration}`],
];

const onNic = { netdev: 'net0', vnet_hdr_support: true };
const primaryObjects = [
  { 'qom-type': 'filter-mirror', id: 'mirror', queue: 'tx', outdev: 'input', ...onNic },
  { 'qom-type': 'filter-redirector', id: 'to-clients', queue: 'rx', indev: 'released', ...onNic },
  { 'qom-type': 'filter-redirector', id: 'to-compare', queue: 'rx', outdev: 'primary-output', ...onNic },
  { 'qom-type': 'iothread', id: 'comparing' },
  {
    'qom-type': 'colo-compare',
    id: 'compare',
    primary_in: 'primary-output-peer',
    secondary_in: 'secondary-output',
    outdev: 'released-peer',
    iothread: 'comparing',
    vnet_hdr_support: true,
  },
];

export class ColoPair extends PlainGuest {
  readonly graceMs = limits.coloGraceMs;
  private readonly service: Setup['service'];
  private primaryMonitor = '';

  constructor(scratch: string, setup: Setup) {
    super(scratch, setup);
    this.service = setup.service;
  }

  override async start(): Promise<void> {
    await this.createNetwork();
    const common = { binary, environment: { LD_PRELOAD: await this.buildFixes() } };
    const primary = { role: 'colo-primary', tap: 'vm0', moreArguments: primaryArguments } as const;
    this.primaryMonitor = await this.launch({ ...common, ...primary });
    await withProbe(this, this.service, (probe) => probe.say('ready', limits.commandMs));
    const secondary = { role: 'colo-secondary', tap: 'vm1', moreArguments: secondaryArguments } as const;
    await withMonitor(await this.launch({ ...common, ...secondary }), (qmp) => qmp.execute('query-status'));
    await withMonitor(this.primaryMonitor, startReplication);
  }

  /** A pair that has left COLO would be measured as a plain guest. */
  override async watch<T>(load: () => Promise<T>): Promise<[T, null]> {
    const result = await load();
    if (!(await withMonitor(this.primaryMonitor, replicates))) throw new Error('COLO ended during the load');
    return [result, null];
  }

  protected override async createNetwork(): Promise<void> {
    await super.createNetwork();
    const ip = (words: string): Promise<string> => outputOf(['ip', '-n', this.netns, ...words.split(' ')]);
    await ip('tuntap add vm1 mode tap');
    await ip('link set lo up');
    // The migration's socket has no TCP_NODELAY, so each checkpoint would wait for two delayed acknowledgements.
    await ip('route replace table local local 127.0.0.1 dev lo scope host src 127.0.0.1 quickack 1');
  }

  private async buildFixes(): Promise<string> {
    const library = join(this.scratch, 'colo-fixes.so');
    const source = join(repositoryRoot, 'bench/services/colo-fixes.c');
    await outputOf(['cc', '-O2', '-shared', '-fPIC', '-o', library, source]);
    return library;
  }
}

async function withMonitor<T>(path: string, use: (qmp: QmpClient) => Promise<T>): Promise<T> {
  await waitUntil(() => existsSync(path), { timeoutMs: limits.connectMs, everyMs: 50 });
  const socket = connect(path);
  await once(socket, 'connect');
  try {
    return await use(
      new QmpClient(socket, { greetingMs: limits.coloGraceMs, requestMs: limits.coloGraceMs }),
    );
  } finally {
    socket.destroy();
  }
}

async function replicates(qmp: QmpClient): Promise<boolean> {
  return ((await qmp.execute('query-migrate')) as { status?: string }).status === 'colo';
}

async function startReplication(qmp: QmpClient): Promise<void> {
  await qmp.execute('stop');
  for (const object of primaryObjects) await qmp.execute('object-add', object);
  await qmp.execute('migrate-set-capabilities', { capabilities: [{ capability: 'x-colo', state: true }] });
  await qmp.execute('migrate-set-parameters', { 'max-bandwidth': 1e10 });
  await qmp.execute('migrate', { uri: `tcp:127.0.0.1:${ports.migration}` });
  if (!(await waitUntil(() => replicates(qmp), { timeoutMs: limits.readyMs, everyMs: 50 })))
    throw new Error('COLO did not start');
}

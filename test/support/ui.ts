/** For tests of `falcon ui`: the command as a process, and a backend whose data a test sets. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { Duplex, PassThrough } from 'node:stream';

import { keepTail } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import type { Output } from '../../src/operations/output.js';
import type { Backend, VmBackend } from '../../src/ui/route.js';
import {
  type ActionInputs,
  type ActionName,
  actionNames,
  type ActionView,
  type EventView,
  type HostView,
  type LatencyView,
  type PointsView,
  type TimelineView,
  type TransferResult,
  type UsagePoint,
  type UsageView,
  type VmView,
} from '../../src/ui/schemas.js';
import { startUiServer, type UiServer } from '../../src/ui/server.js';
import { SharedConsole } from '../../src/ui/shared-console.js';
import { type Operations, VmActions } from '../../src/ui/vm-actions.js';

interface Test {
  teardown(handler: () => unknown): void;
}

export interface UiProcess {
  readonly url: string;
  readonly origin: string;
  readonly token: string;
  readonly child: ChildProcess;
}

/** On a free port. `program`: the words that run `falcon`. */
export async function startUi(
  t: Test,
  args: readonly string[],
  [program = '', ...words]: readonly string[] = [
    process.execPath,
    join(repositoryRoot, 'dist/src/cli/main.js'),
  ],
): Promise<UiProcess> {
  const child = spawn(program, [...words, 'ui', ...args, '--port', '0', '--json']);
  t.teardown(() => child.kill('SIGKILL'));
  const errors = keepTail(child.stderr);
  const lines = createInterface(child.stdout);
  const [line] = (await Promise.race([once(lines, 'line'), once(child, 'close')])) as unknown[];
  if (typeof line !== 'string') throw new Error(`falcon ui has ended: ${errors()}`);
  return { ...(JSON.parse(line) as Omit<UiProcess, 'child'>), child };
}

/** A POST if there is a body. */
export async function callApi(
  { origin, token }: Pick<UiProcess, 'origin' | 'token'>,
  path: string,
  body?: object,
): Promise<{ readonly status: number; readonly body: unknown }> {
  const response = await fetch(`${origin}/api/v1${path}`, {
    headers: { Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' },
    ...(body !== undefined && { method: 'POST', body: JSON.stringify(body) }),
  });
  return { status: response.status, body: (await response.json()) as unknown };
}

export function healthyHost(name: string, role: string): HostView {
  const replica = { role, passive: false, guest: 'ready', view: 1, commitOp: 9, lagOps: 0 };
  return {
    ...{ name, address: '127.0.0.1', standing: 'in-sync', resync: null, error: null },
    ...{ witness: false, connected: true, fault: null },
    replica: { ...replica, uptimeMs: 5000, version: '0.0.0', paths: [] },
  };
}

export class FakeVm implements VmBackend {
  current: VmView;
  events: EventView[] = [];
  repository: Omit<PointsView, 'now'> = { points: null, total: 0, unread: [], error: null };
  /** The targets that it was asked for. */
  readonly transfers: (string | null)[] = [];
  failure: Error | null = null;
  /** The actions that have begun. Each ends when `finish` is called. */
  readonly begun: ActionName[] = [];
  readonly inputs: object[] = [];
  usageAt: (now: number) => UsagePoint[] = () => [];
  finish: (failure?: Error) => void = () => undefined;
  private readonly actions = new VmActions(
    Object.fromEntries(
      actionNames.map((name) => [name, (output: Output, input: object) => this.operate(name, output, input)]),
    ) as unknown as Operations,
  );
  /** What was typed into its serial port. */
  typed = '';
  /** Push to it for output of the guest. */
  serial = this.newSerial();
  readonly console = new SharedConsole((say) => {
    if (this.failure !== null) return Promise.reject(this.failure);
    if (this.serial.destroyed) this.serial = this.newSerial();
    say('attached to h1');
    return Promise.resolve(this.serial);
  });

  constructor(id: string) {
    this.current = {
      ...{ id, cluster: id, name: id, directory: `/srv/${id}` },
      health: { state: 'PROTECTED', reason: 'the VM tolerates 1 host failure', remedy: null },
      primary: 'h1',
      failures: { tolerated: 1, designed: 1 },
      guest: {
        address: '10.0.0.2',
        cpus: 1,
        memoryMiB: 256,
        display: true,
        disks: [{ name: 'disk0', sizeMiB: 64, bus: 'virtio-blk' }],
        nics: [],
        cdroms: [],
        pending: [],
      },
      ...{ outage: null, usage: null, schedule: null, standby: null, backups: null, action: null },
      hosts: [healthyHost('h1', 'primary'), healthyHost('h2', 'backup'), healthyHost('h3', 'backup')],
    };
  }

  view(): VmView {
    return { ...this.current, action: this.actions.last };
  }

  begin<Name extends ActionName>(name: Name, input: ActionInputs[Name]): ActionView {
    return this.actions.begin(name, input);
  }

  /** It greets, and echoes. */
  async openDisplay(viewOnly: boolean): Promise<Duplex> {
    if (this.failure !== null) throw this.failure;
    const display = new PassThrough();
    display.write(viewOnly ? 'view' : 'control');
    return display;
  }

  async timeline(): Promise<TimelineView> {
    return { events: this.events, gaps: [] };
  }

  async points(): Promise<PointsView> {
    return { now: '2026-03-09T12:00:00.000Z', ...this.repository };
  }

  usage(): UsageView {
    return { now: new Date().toISOString(), points: this.usageAt(Date.now()) };
  }

  latency(): LatencyView {
    const now = new Date().toISOString();
    const outputHold = { samples: 10, meanMs: 4 };
    return { now, points: [{ at: now, primary: 'h1', outputHold, checkpointPause: null }], error: null };
  }

  async transferLeader(to: string | null): Promise<TransferResult> {
    if (this.failure !== null) throw this.failure;
    this.transfers.push(to);
    return { from: 'h1', transferred: true };
  }

  private operate(name: ActionName, output: Output, input: object): Promise<void> {
    this.begun.push(name);
    this.inputs.push(input);
    output.say(`${name} is under way`);
    output.out(`${name} has worked`);
    return new Promise(
      (resolve, reject) => (this.finish = (failure) => (failure ? reject(failure) : resolve())),
    );
  }

  private newSerial(): Duplex {
    return new Duplex({
      read: () => undefined,
      write: (chunk: Buffer, _encoding, done) => {
        this.typed += chunk.toString();
        done();
      },
    });
  }
}

/** The real server over these VMs, on a free port. */
export async function serveFakes(
  t: Test,
  vms: readonly FakeVm[],
  writable: boolean,
  isoDirectories: readonly string[] = [],
): Promise<UiServer> {
  const backend: Backend = {
    writable,
    isoDirectories,
    vms: () => new Map(vms.map((vm) => [vm.current.id, vm])),
  };
  const server = await startUiServer(backend, 0);
  t.teardown(() => server.close());
  return server;
}

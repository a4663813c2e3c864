/** README's deployment on fake hosts, with a spare server. Each ssh connection runs the real `ServedSession` on its host. */
import { EventEmitter } from 'node:events';
import { cpSync, mkdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough, Writable } from 'node:stream';

import { unpack } from 'msgpackr';

import { parseConfig } from '../../../src/api/config/config.js';
import { isRemovedBy } from '../../../src/api/config/membership.js';
import { writeConfig } from '../../../src/api/directory/cluster.js';
import { newSecret, writeSecret } from '../../../src/api/directory/secret.js';
import { effectOf } from '../../../src/hosts/effects.js';
import type { HostHandlers, HostSurvey } from '../../../src/hosts/host-requests.js';
import { replicaHandlers, type Replicas } from '../../../src/hosts/replica-requests.js';
import { ServedSession } from '../../../src/hosts/serve.js';
import type { Ssh } from '../../../src/hosts/ssh.js';
import { bounds } from '../../../src/lib/bounds.js';
import { FalconError } from '../../../src/lib/errors.js';
import { formats, version } from '../../../src/lib/formats.js';
import { currentActor, outside, type Actor } from './clock.js';
import { Daemons } from './daemon.js';
import { Engine } from './engine.js';
import { FakeHost } from './fake-host.js';
import { Machine } from './machine.js';

const cluster = 'shop-0a1b2c3d';

export interface Step {
  readonly actor: Actor;
  readonly host: string;
  readonly name: string;
}

interface Connection {
  readonly actor: Actor;
  readonly machine: Machine;
  end(): void;
}

export class Site {
  static current: Site;
  readonly root: string;
  /** The operator's. */
  readonly directory: string;
  readonly machines: readonly Machine[];
  readonly engine: Engine;
  readonly daemons: Daemons;
  /** The steps that need the lock, in the order in which hosts have carried them out. */
  readonly performed: Step[] = [];
  /** Called before a command's step is sent. `send` delivers it. */
  onStep: (step: Step, send: () => void) => void = (_step, send) => send();
  private readonly connections = new Set<Connection>();

  constructor(root: string) {
    Site.current = this;
    this.root = root;
    this.directory = join(root, 'shop');
    this.machines = [1, 2, 3, 4].map((number) => new Machine(root, number));
    const members = this.machines.slice(0, 3);
    const config = parseConfig({
      ...{ version: 1, cluster, fabric: 'tcp', output: { release: 'compared' } },
      nodes: members.map(({ name, address, ssh }) => ({
        name,
        address,
        ssh,
        vm: name !== 'h3',
        bridges: name === 'h3' ? [] : ['br0', 'br0'],
      })),
      vm: {
        ...{ kind: 'qemu', ready: 'started', backups: 'passive', accelerator: 'tcg' },
        disks: ['disk0', 'disk1'].map((name) => ({ name, sizeMiB: 1 })),
        moreCards: [{ mac: '52:54:00:00:00:02', tap: 'tap1' }],
        hardware: { cdroms: [{ name: 'cd', bus: 'virtio-scsi', image: null }] },
      },
    });
    const secret = newSecret();
    for (const directory of [this.directory, ...members.map((one) => one.directory)]) {
      mkdirSync(directory, { mode: 0o700 });
      writeConfig(directory, config);
      writeSecret(directory, secret);
    }
    for (const machine of members) {
      mkdirSync(join(machine.directory, machine.name));
      machine.hasDaemon = true;
    }
    for (const machine of members.slice(0, 2)) machine.images.set(machine.imagePath, 0);
    this.engine = new Engine(config, this.machines);
    this.daemons = new Daemons(this.engine);
  }

  machine(name: string): Machine {
    return this.machines.find((one) => one.name === name)!;
  }

  /** A loss of power. Its connections end at once, which is the earliest that a command can notice. */
  kill(machine: Machine): void {
    Object.assign(machine, { isUp: false, hasDaemon: false, guest: null });
    for (const connection of this.connections) if (connection.machine === machine) connection.end();
  }

  /** Its unit starts the replica. */
  boot(machine: Machine): void {
    Object.assign(machine, { isUp: true, hasDaemon: machine.hasCluster });
  }

  /** null: those of all actors. */
  disconnect(actor: Actor | null): void {
    for (const connection of this.connections)
      if (actor === null || connection.actor === actor) connection.end();
  }

  /** In the place of ssh. */
  connect(destination: string, [, verb]: readonly string[]): Ssh {
    const [actor, machine] = [currentActor(), this.machines.find(({ ssh }) => ssh === destination)!];
    const [input, stdout, stderr, child] = [
      new PassThrough(),
      new PassThrough(),
      new PassThrough(),
      new EventEmitter(),
    ];
    const end = (code = 255): void => {
      if (!this.connections.delete(connection)) return;
      input.end();
      actor.deliver(() => [stdout.end(), child.emit('close', code)]);
    };
    const connection = { actor, machine, end };
    this.connections.add(connection);
    const pass = (chunk: Buffer): void => void (this.connections.has(connection) && input.write(chunk));
    let sent = Promise.resolve();
    const stdin = new Writable({
      write: (chunk: Buffer, _encoding, done) => {
        const name = verb === 'serve' ? stepIn(chunk) : null;
        const released = Promise.withResolvers<void>();
        sent = sent.then(() => released.promise).then(() => pass(chunk));
        if (name === null) released.resolve();
        else this.onStep({ actor, host: machine.name, name }, released.resolve);
        done();
      },
      // What is received is the operator's copy, which `accept` takes from there.
      final: (done) => [end(machine.isUp ? 0 : 255), done()],
    });
    const output = new Writable({
      write: (chunk: Buffer, _encoding, done) => {
        actor.deliver(() => this.connections.has(connection) && stdout.write(chunk));
        done();
      },
    });
    if (!machine.isUp) outside.run(() => setTimeout(end, bounds.sshConnectMs));
    else if (verb === 'serve') outside.run(() => void this.serve(actor, machine, input, output));
    const ignore = (): void => undefined;
    return Object.assign(child, {
      stdin,
      stdout,
      stderr,
      kill: () => end(),
      ref: ignore,
      unref: ignore,
    }) as unknown as Ssh;
  }

  private serve(actor: Actor, machine: Machine, input: PassThrough, output: Writable): Promise<void> {
    const replicas: Replicas = {
      directoryOf: () => machine.directory,
      hostOf: ({ node }) => {
        if (!machine.isUp) throw new FalconError('HOST_UNREACHABLE', machine.name);
        return new FakeHost(this, machine, node);
      },
      say: () => undefined,
    };
    const session = new ServedSession(replicas);
    const handlers = { ...replicaHandlers(replicas), ...session.handlers, ...this.machineHandlers(machine) };
    const recorded = Object.entries(handlers as Record<string, (params: unknown) => unknown>).map(
      ([method, handler]) => [
        method,
        (params: unknown) => {
          if (effectOf(method, params) === 'change')
            this.performed.push({ actor, host: machine.name, name: nameOf(method, params) });
          return handler(params);
        },
      ],
    );
    return session.serve(Object.fromEntries(recorded) as Partial<HostHandlers>, input, output);
  }

  private machineHandlers(machine: Machine): Partial<HostHandlers> {
    return {
      survey: () =>
        ({
          version,
          formats,
          address: machine.address,
          ports: [],
          clusters: machine.hasCluster ? [cluster] : [],
        }) as unknown as HostSurvey,
      reserve: () => true,
      holder: () => null,
      refuse: () => undefined,
      accept: () => {
        if (machine.hasCluster) return;
        cpSync(this.directory, machine.directory, { recursive: true });
        machine.applied = this.engine.committedChanges;
      },
      leave: ({ config }) => {
        if (!machine.hasCluster) return null;
        if (!isRemovedBy(parseConfig(config), machine.place.config, machine.node!.name))
          throw new FalconError('CHANGE_REFUSED', 'it is still a member');
        Object.assign(machine, { hasDaemon: false, guest: null });
        renameSync(machine.directory, `${machine.directory}.removed-${this.performed.length}`);
        return machine.directory;
      },
    };
  }
}

function nameOf(method: string, params: unknown): string {
  const { method: inner, step } = params as { method?: string; step?: string };
  return [method, inner, step].filter((word) => word !== undefined).join(' ');
}

/** null: it is a read, or renews the lock. */
function stepIn(chunk: Buffer): string | null {
  const end = chunk.indexOf('\n');
  const { method, params: inLine } = JSON.parse(chunk.toString('utf8', 0, end)) as {
    method: string;
    params: unknown;
  };
  const params = end + 1 < chunk.length ? (unpack(chunk.subarray(end + 1)) as unknown) : inLine;
  return effectOf(method, params) !== 'read' || ['lock', 'unlock', 'accept'].includes(method)
    ? nameOf(method, params)
    : null;
}

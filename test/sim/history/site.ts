/** Two servers and a witness with real files and sessions. Their daemons run only within a step (daemons.ts). */
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import type { AdminInput, AdminMethod, AdminResult } from '../../../src/api/admin/admin-requests.js';
import { parseConfig } from '../../../src/api/config/config.js';
import {
  type ClusterPlace,
  diskPlaces,
  nodeNamed,
  openPlace,
  writeConfig,
} from '../../../src/api/directory/cluster.js';
import { newSecret, writeSecret } from '../../../src/api/directory/secret.js';
import type { Build } from '../../../src/hosts/host.js';
import { LocalHost } from '../../../src/hosts/local-host.js';
import { replicaHandlers, type Replicas } from '../../../src/hosts/replica-requests.js';
import { ServedSession } from '../../../src/hosts/serve.js';
import type { DiskPlace } from '../../../src/lib/disks.js';
import { FalconError } from '../../../src/lib/errors.js';
import { formats, version } from '../../../src/lib/formats.js';
import { monotonicMs } from '../../../src/lib/time.js';
import type { Daemons } from './daemons.js';
import type { Disks } from './model.js';
import { quiet, type Streams } from './programs.js';

export const hostNames = ['h1', 'h2', 'h3'] as const;
export type HostName = (typeof hostNames)[number];

// No process runs for a replica, and the search of /proc for one would take half of the test's time.
LocalHost.prototype.fate = () => Promise.resolve({ running: false, ended: null, at: monotonicMs() });

export class Site {
  readonly cluster: string;
  /** The operator's. */
  readonly directory: string;
  readonly hosts: readonly Host[];
  daemons: Daemons | null = null;
  view = 1;
  /** How often a host has committed an update of its disks. */
  commits = 0;

  constructor(root: string, name: string, number: number) {
    this.cluster = `${name}-0000000${number}`;
    this.directory = join(root, name);
    this.hosts = hostNames.map((host) => new Host(this, host, join(root, `${name}-${host}`)));
    const secret = newSecret();
    for (const { directory } of [this, ...this.hosts]) {
      const nodes = this.hosts.map(({ name, ssh, isServer }, at) => ({
        ...{ name, address: `198.51.100.${10 * number + at}`, vm: isServer },
        // All hosts share this machine's addresses and /var/lib/falcon, so a host's own copy names no machines.
        ...(directory === this.directory && { ssh }),
        bridges: isServer ? ['br0'] : [],
      }));
      const disks = [{ name: 'root', sizeMiB: 1 }];
      const vm = { kind: 'qemu', firmware: 'bios', ready: 'started', hardware: {}, disks };
      mkdirSync(directory, { mode: 0o700 });
      writeConfig(directory, parseConfig({ version: 1, cluster: this.cluster, fabric: 'tcp', nodes, vm }));
      writeSecret(directory, secret);
    }
    for (const host of this.hosts) mkdirSync(host.nodeDirectory, { mode: 0o700 });
  }

  host(name: HostName): Host {
    return this.hosts.find((one) => one.name === name)!;
  }
}

export class Host {
  readonly site: Site;
  readonly name: HostName;
  readonly directory: string;
  readonly nodeDirectory: string;
  readonly ssh: string;
  readonly isServer: boolean;
  isUp = true;
  private parsed: { readonly text: string; readonly place: ClusterPlace } | null = null;

  constructor(site: Site, name: HostName, directory: string) {
    this.site = site;
    this.name = name;
    this.directory = directory;
    this.nodeDirectory = join(directory, name);
    this.ssh = `root@${name}.${site.cluster}.invalid`;
    this.isServer = name !== 'h3';
  }

  get place(): ClusterPlace {
    const text = readFileSync(join(this.directory, 'falcon.json'), 'utf8');
    if (this.parsed?.text !== text) this.parsed = { text, place: openPlace(this.directory) };
    return this.parsed.place;
  }

  get disks(): DiskPlace[] {
    const { place } = this;
    return diskPlaces(place, nodeNamed(place.config, this.name));
  }

  get images(): Disks {
    return Object.fromEntries(this.disks.map(({ name, path }) => [name, readFileSync(path)]));
  }

  /** `falcon-host serve` */
  async serve({ stdin, stdout }: Streams): Promise<number> {
    const replicas: Replicas = {
      directoryOf: () => this.directory,
      hostOf: () => new HostWithoutUnit(this),
      say: quiet.say,
    };
    const session = new ServedSession(replicas);
    const { handlers } = session;
    await session.serve(
      {
        ...{ ...replicaHandlers(replicas), ...handlers, holder: () => null },
        'disk-session': (params) => {
          if (params.step === 'commit') this.site.commits++;
          return handlers['disk-session'](params);
        },
      },
      stdin,
      stdout,
    );
    return 0;
  }
}

class HostWithoutUnit extends LocalHost {
  private readonly host: Host;

  constructor(host: Host) {
    const { place } = host;
    super(place, nodeNamed(place.config, host.name), quiet.say);
    this.host = host;
  }

  override async ask<Method extends AdminMethod>(
    method: Method,
    params?: AdminInput<Method>,
  ): Promise<AdminResult<Method>> {
    const { site, name } = this.host;
    if (site.daemons === null) throw new FalconError('DAEMON_UNREACHABLE', name);
    return (await site.daemons.answer(this.host, method, params ?? {})) as AdminResult<Method>;
  }

  protected override stopDaemon(): Promise<void> {
    return Promise.resolve();
  }

  override installed(): Promise<Build> {
    return Promise.resolve({ version, formats });
  }
}

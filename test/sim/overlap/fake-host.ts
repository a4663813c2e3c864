/** `LocalHost` with its guards and its files, on a machine whose processes and images are those of the model. */
import type { AdminInput, AdminMethod, AdminResult } from '../../../src/api/admin/admin-requests.js';
import { nodeNamed } from '../../../src/api/directory/cluster.js';
import type { DiskPlacement } from '../../../src/api/directory/disk-placement.js';
import { refuseStandbyStart } from '../../../src/api/directory/standby.js';
import { DiskMove } from '../../../src/hosts/disk-move.js';
import type { Build, DaemonFate, MoveTrial, NotedDisks } from '../../../src/hosts/host.js';
import { LocalHost } from '../../../src/hosts/local-host.js';
import { FalconError } from '../../../src/lib/errors.js';
import { findingOf } from '../../../src/lib/finding.js';
import { formats, version } from '../../../src/lib/formats.js';
import { monotonicMs } from '../../../src/lib/time.js';
import type { Machine } from './machine.js';
import type { Site } from './site.js';

export class FakeHost extends LocalHost {
  private readonly site: Site;
  private readonly machine: Machine;

  constructor(site: Site, machine: Machine, node: string) {
    const { place } = machine;
    if (nodeNamed(place.config, node).address !== machine.address)
      throw new FalconError('HOST_WRONG', `${machine.name} is not the machine of ${node}`);
    super(place, nodeNamed(place.config, node), () => undefined);
    this.site = site;
    this.machine = machine;
  }

  override async ask<Method extends AdminMethod>(
    method: Method,
    params?: AdminInput<Method>,
  ): Promise<AdminResult<Method>> {
    if (!this.machine.hasDaemon) throw new FalconError('DAEMON_UNREACHABLE', this.machine.name);
    return (await this.site.daemons.answer(this.machine, method, params)) as AdminResult<Method>;
  }

  override fate(): Promise<DaemonFate> {
    const running = this.machine.hasDaemon;
    return Promise.resolve({
      running,
      ended: null,
      ...(!running && this.hasGuest() && { orphan: true }),
      at: monotonicMs(),
    });
  }

  override hasGuest(): boolean {
    return this.machine.guest !== null;
  }

  override async start(): Promise<boolean> {
    refuseStandbyStart(`${this.machine.directory}/${this.node.name}`);
    if (this.machine.hasDaemon) return false;
    await this.machine.write(300);
    this.machine.hasDaemon = this.machine.hasCluster;
    return true;
  }

  protected override async stopDaemon(): Promise<void> {
    this.machine.hasDaemon = false;
    this.site.engine.endGuest(this.machine, 'a stop');
    await this.machine.write(200);
  }

  protected override async restartDaemon(): Promise<void> {
    this.machine.hasDaemon = false;
    if (this.machine.guest !== 'serves') this.site.engine.endGuest(this.machine, 'a restart');
    await this.start();
  }

  override disks(): Promise<NotedDisks> {
    const { machine, site } = this;
    const content = machine.images.has(machine.imagePath) ? 'whole' : 'empty';
    const server = site.engine.members.findIndex(
      (one) => one.hasCluster && one.images.get(one.imagePath) === site.engine.newest,
    );
    return Promise.resolve({ running: machine.hasDaemon, content, servedView: 1, count: 1, server });
  }

  override rehearseDiskMove(to: DiskPlacement): Promise<MoveTrial> {
    return Promise.resolve({
      disks: new DiskMove(this.place, this.node.name, to).disks,
      findings: [findingOf('sandbox', 'good', 'entered', '')],
    });
  }

  override async switchDisks(to: DiskPlacement, judgedAfter: number): Promise<void> {
    const former = this.machine.imagePath;
    await super.switchDisks(to, judgedAfter);
    // The real note calls the disks empty from now on, wherever they are.
    this.machine.images.delete(former);
  }

  override clearArchive(): Promise<boolean> {
    return Promise.resolve(true);
  }

  override installed(): Promise<Build> {
    return Promise.resolve({ version, formats });
  }
}

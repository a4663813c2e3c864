/** The admin requests of the model's daemons, with the refusals of the real ones. */
import type { AdminMethod, AdminParams } from '../../../src/api/admin/admin-requests.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { cdromsOf, withCdromImages } from '../../../src/api/config/cdroms.js';
import {
  membershipOf,
  withLearner,
  withMembership,
  type Membership,
} from '../../../src/api/config/membership.js';
import { replacedConfig } from '../../../src/api/directory/cluster.js';
import { readSecret, secretDigest } from '../../../src/api/directory/secret.js';
import { qemuVmOf, shapeOf } from '../../../src/api/directory/vm-shape.js';
import { FalconError } from '../../../src/lib/errors.js';
import { formats, version } from '../../../src/lib/formats.js';
import { sleep } from '../../../src/lib/time.js';
import type { Engine } from './engine.js';
import type { Machine } from './machine.js';

type Handlers = { readonly [Method in AdminMethod]?: (params: AdminParams<Method>) => unknown };

export class Daemons {
  private readonly engine: Engine;
  private rescue: NonNullable<ReplicaStatus['machine']>['rescue'] = null;
  private rescueBoot = 0;
  private schedule: unknown;

  constructor(engine: Engine) {
    this.engine = engine;
  }

  /** A request that the model lacks fails the run, so a new command cannot pass unseen. */
  answer(machine: Machine, method: AdminMethod, params: unknown): unknown {
    const handlers = {
      ...this.reads(machine),
      ...this.power(machine),
      ...this.members(machine),
      ...this.hardware(machine),
    };
    const handler = handlers[method] as ((params: unknown) => unknown) | undefined;
    if (handler === undefined)
      throw new FalconError('INTERNAL', `test/sim/overlap/daemon.ts lacks ${method}`);
    return handler(params ?? {}) ?? {};
  }

  private reads(machine: Machine): Handlers {
    const { engine } = this;
    return {
      status: () => this.status(machine),
      verdict: () => ({
        verdict: engine.primary?.hasDaemon && engine.members.includes(machine) ? engine.verdict() : null,
      }),
      config: () => machine.place.config,
      secret: () => ({ digest: secretDigest(readSecret(machine.directory)) }),
      survivor: () => ({
        recovered: engine.members.length === 1,
        guest: engine.holders.includes(machine) ? 'in-sync' : 'none',
        heardPrimaryAt: null,
      }),
      'disk-mark': () => ({ lineage: machine.branches.map((id) => [id]) }),
      'probe-device': () => ({ used: true }),
      reserve: () => undefined,
      'reload-peers': () => undefined,
      'backup-target': () => ({ repository: '00000000-0000-4000-8000-000000000000' }),
      'backup-repository': ({ retention }) => ({
        hasPoints: false,
        retention: retention ?? null,
        schedule: null,
      }),
      'backup-schedule': ({ schedule }) => {
        this.requirePrimary(machine);
        this.schedule = schedule && {
          ...schedule,
          state: 'ok',
          accepted: true,
          runningSince: null,
          dueAt: '',
          last: null,
        };
      },
    };
  }

  private power(machine: Machine): Handlers {
    const { engine } = this;
    return {
      power: ({ desired, graceMs = Infinity }) => {
        this.requirePrimary(machine);
        engine.desired = desired;
        if (desired === 'down' && engine.holders.length > 0) engine.shutDown(graceMs);
        else engine.cancelShutdown();
      },
      'restart-vm': ({ how, bootOp }) => {
        this.requirePrimary(machine);
        if (bootOp === engine.boots.length && engine.holders.length > 0)
          if (how === 'reset') engine.halt('reset');
          else engine.shutDown(Infinity);
        return { bootOp: engine.boots.length };
      },
      boot: ({ members }) => {
        this.requirePrimary(machine);
        if (engine.awaited.map((one) => engine.nameOf(one)).join() !== members.join())
          throw new FalconError('BOOT_REFUSED', 'the VM does not wait for these');
        for (const lost of engine.awaited) lost.guest = null;
        engine.newest = Math.max(...engine.running.map((one) => one.images.get(one.imagePath) ?? 0));
        return { waitsFor: [] };
      },
      discard: () => {
        if (machine.guest !== 'frozen') throw new FalconError('GUEST_WRONG_STATE', 'the guest is not frozen');
        machine.guest = null;
      },
    };
  }

  private members(machine: Machine): Handlers {
    const { engine } = this;
    const commit = (membership: Membership): Membership => {
      const next = { ...membership, count: membershipOf(engine.config).count + 1 };
      engine.commit((config) => withMembership(config, next));
      return next;
    };
    const keeping = (stays: (name: string) => boolean): Membership => {
      const present = membershipOf(engine.config);
      return commit({ ...present, members: present.members.filter(({ name }) => stays(name)) });
    };
    return {
      'transfer-leader': async () => {
        await sleep(100);
        this.requirePrimary(machine);
        const successor = engine.holders.find((one) => one !== machine && one.hasDaemon);
        if (successor === undefined) throw new FalconError('TRANSFER_REFUSED', 'no backup is in sync');
        engine.lead(successor);
      },
      member: ({ node, ...place }) => {
        const old = engine.members.find((one) => engine.nameOf(one) === node)!;
        if (old.address === place.address || machine !== engine.primary) return;
        if (old.hasDaemon || engine.holders.includes(old))
          throw new FalconError('MEMBER_REFUSED', `${node} is connected`);
        engine.commit((config) =>
          replacedConfig(config, node, place as Parameters<typeof replacedConfig>[2]),
        );
      },
      'member-add': ({ node }) => {
        this.requirePrimary(machine);
        if (engine.config.nodes.some(({ name }) => name === node.name)) return membershipOf(engine.config);
        return commit(membershipOf(withLearner(engine.config, node)));
      },
      'member-remove': ({ node }) => {
        this.requirePrimary(machine);
        if (engine.nameOf(machine) === node)
          throw new FalconError('CHANGE_REFUSED', `${node} is the primary`);
        return keeping((name) => name !== node);
      },
      recover: () => {
        if (engine.members.length === 1) return membershipOf(engine.config);
        if (engine.primary !== null) throw new FalconError('RECOVER_REFUSED', 'a majority runs');
        const survivor = engine.nameOf(machine);
        return keeping((name) => name === survivor);
      },
    };
  }

  private hardware(machine: Machine): Handlers {
    const { engine } = this;
    const requireBase = (base: string | undefined): void => {
      this.requirePrimary(machine);
      if (base !== (engine.pendingShape ?? shapeOf(engine.config)).id)
        throw new FalconError('CHANGE_REFUSED', 'another change came first');
    };
    return {
      reshape: ({ step, shape, base }) => {
        if (step === 'check') return;
        requireBase(base);
        engine.pendingShape = shape.id === shapeOf(engine.config).id ? null : shape;
      },
      'hot-plug': ({ step, shape, next, base }) => {
        if (step === 'check') return;
        requireBase(base);
        engine.applyShape(shape, shapeOf(engine.config).id);
        engine.pendingShape = next;
        for (const backup of engine.holders) if (backup !== machine) backup.guest = null;
      },
      'grow-disk': ({ step, disk, sizeMiB }) => {
        if (step !== 'commit') return;
        this.requirePrimary(machine);
        engine.commit((config) => {
          const disks = qemuVmOf(config).disks.map((one) => (one.name === disk ? { ...one, sizeMiB } : one));
          return { ...config, vm: { ...qemuVmOf(config), disks } };
        });
      },
      'check-medium': () => ({ present: true }),
      'release-medium': () => undefined,
      'change-medium': ({ drive, medium }) => {
        this.requirePrimary(machine);
        if (drive !== null)
          return engine.commit((config) =>
            withCdromImages(config, [{ name: drive, image: medium?.image ?? null }]),
          );
        [this.rescue, this.rescueBoot] = [medium && { ...medium, state: 'pending' }, engine.boots.length + 1];
      },
    };
  }

  private requirePrimary(machine: Machine): void {
    if (this.engine.primary !== machine) throw new FalconError('NOT_PRIMARY', machine.name);
  }

  private status(machine: Machine): object {
    const { engine } = this;
    const { config } = machine.place;
    const isMember = engine.members.includes(machine);
    const primary = isMember && engine.primary?.hasDaemon === true ? engine.primary : null;
    const verdict = primary === machine ? engine.verdict() : null;
    const peers = engine.members
      .filter((one) => one !== machine)
      .map((one) => {
        const connected = isMember && one.hasDaemon;
        const [name, witness] = [
          engine.nameOf(one),
          config.nodes.some(({ address, vm }) => address === one.address && !vm),
        ];
        return {
          name,
          connected,
          state: connected ? 'up' : 'down',
          witness,
          guest: engine.holders.includes(one),
          silentMs: 0,
        };
      });
    const states = { serves: 'ready', 'in-sync': 'ready', syncing: 'filling', frozen: 'frozen' } as const;
    const awaited = engine.awaited.map((one) => ({
      name: engine.nameOf(one),
      trouble: null,
      wholeAt: null,
      disks: null,
    }));
    const booted = engine.boots.length >= this.rescueBoot;
    return {
      ...{
        node: machine.node!.name,
        index: config.nodes.indexOf(machine.node!),
        uptimeMs: 60_000,
        version,
        formats,
      },
      ...{
        spoken: formats.protocol.newest,
        view: engine.view,
        role: primary === machine ? 'primary' : 'backup',
      },
      ...{
        primary: primary && engine.nameOf(primary),
        lease: { held: verdict !== null },
        admitted: true,
        peers,
      },
      ...{
        protection: verdict,
        durability: 'disk',
        release: { mode: 'compared', inSync: null },
        sync: { active: null },
      },
      guest: {
        state: machine.guest === null ? 'none' : states[machine.guest],
        syncOp: Number(machine.guest === 'in-sync'),
        frozen: machine.guest === 'frozen' ? { reason: 'a fault' } : null,
        ...(machine.guest === 'serves' && { newest: true }),
      },
      ...{ slowdowns: [], detection: { recentElections: 0 } },
      power: { desired: engine.desired, lastHalt: engine.lastHalt },
      disks: { content: machine.images.has(machine.imagePath) ? 'whole' : 'empty', levelAt: null },
      bootWait:
        verdict?.outage === 'waiting'
          ? { guest: 'none', since: new Date(0).toISOString(), members: awaited, bootAt: null }
          : null,
      shape: {
        id: shapeOf(config).id,
        earlier: engine.earlierShapes,
        pending: engine.pendingShape && { shape: engine.pendingShape },
      },
      machine: {
        ...{ cdroms: cdromsOf(config), plugging: false, failure: null },
        rescue: this.rescue && { ...this.rescue, state: booted ? 'booted' : 'pending' },
      },
      schedule: this.schedule ?? undefined,
    };
  }
}

/** Writes a new shape of the VM into this host's configuration, and has the replica restart with it (src/guest/shape.ts). */
import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';

import { keepEarlierImage } from '../../adapters/disks/redo-log.js';
import { requireNewDevices } from '../../adapters/new-devices.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { returningDisks } from '../../api/directory/disk-layout.js';
import { newDevicesOf } from '../../api/directory/next-shape.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import {
  describeChanges,
  qemuVmOf,
  shapeOf,
  type ShapeStatus,
  withShape,
} from '../../api/directory/vm-shape.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import type { ReplicaRestarts } from '../../engine/types.js';
import {
  awaitsHotPlug,
  followsOrder,
  judgeOffer,
  type Shape,
  type ShapeOffer,
  type ShapeOrder,
} from '../../guest/shape.js';
import { messageOf } from '../../lib/errors.js';
import { replaceFile, replaceFileAsync } from '../../lib/forced-file.js';
import { Serial } from '../../lib/serial.js';
import { nodeFile } from '../../state/node-files.js';
import { CheckedPaths } from './checked-paths.js';
import type { RunningConfig } from './running-config.js';

export interface ShapePorts {
  readonly running: RunningConfig;
  readonly engine: () => ReplicaEngine;
  /** Stops the replica cleanly. */
  readonly stop: () => void;
  readonly log: (level: 'info' | 'error', text: string) => void;
}

export class ShapeFollower implements ReplicaRestarts {
  /** undefined: the VM has no virtual hardware. */
  readonly own: Shape | undefined;
  /** The process before this one stopped for a change of the shape. */
  readonly reshaped: boolean;
  readonly paths: CheckedPaths;
  private readonly place: ClusterPlace;
  private readonly node: string;
  private readonly marker: string;
  private readonly ports: ShapePorts;
  private readonly changes = new Serial();
  private adopting = false;
  private isHotPlug = false;
  private known: ShapeOrder | undefined;
  /** Id of the shape in falcon.json, once that has changed. */
  private written: string | null = null;

  constructor(place: ClusterPlace, node: string, known: ShapeOrder | undefined, ports: ShapePorts) {
    this.place = place;
    this.node = node;
    this.ports = ports;
    this.known = known;
    this.own = place.config.vm.kind === 'qemu' ? shapeOf(place.config) : undefined;
    this.paths = new CheckedPaths(place, node, known?.next ?? null);
    this.marker = nodeFile(join(place.directory, node), 'reshaped');
    this.reshaped = existsSync(this.marker) && statSync(this.marker).size > 0;
    // Durably, before the log grows: it must not speak for entries of the new shape.
    if (this.reshaped) replaceFile(this.marker, '');
  }

  get restarts(): boolean {
    return this.written !== null;
  }

  /** It restarts because the VM has halted for another shape. */
  get endsGuest(): boolean {
    return this.restarts && !this.isHotPlug;
  }

  /** What the handshake compares. Members stay connected while they restart for a hot-plug. */
  agreed(config: ClusterConfig): ClusterConfig {
    const { known } = this;
    const isAhead = known?.hotPlug !== undefined && (awaitsHotPlug(known, this.own?.id) || this.isHotPlug);
    return isAhead ? withShape({ ...this.place, config }, known.current) : config;
  }

  /** Whether this host can run the VM with that shape. Errors: CHANGE_REFUSED, HOST_RESTRICTED. */
  requireHost(shape: Shape): void {
    const place = { ...this.place, config: this.ports.running.current };
    this.paths.require(shape);
    requireNewDevices(this.node, newDevicesOf(place, this.node, withShape(place, shape)));
  }

  prepare(shape: Shape): Promise<void> {
    return this.changes.run(() => this.requireHost(shape));
  }

  restart(shape: Shape): Promise<void> {
    return this.changes.run(async () => {
      if (!this.restarts) await this.changeTo(shape, true);
      this.ports.stop();
    });
  }

  get status(): ShapeStatus | undefined {
    if (this.own === undefined) return undefined;
    const { pending: shape, order } = this.ports.engine().vm.admin.shape;
    return {
      id: this.own.id,
      earlier: order?.earlier ?? [],
      pending: shape && { shape, changes: describeChanges(qemuVmOf(this.place.config), shape) },
    };
  }

  /** `store` stores the order. It comes second, so that a crash in between repeats the change. Errors: its own, those of RunningConfig.change. */
  learn(order: ShapeOrder | undefined, store: () => Promise<void>): Promise<void> {
    return this.changes.run(async () => {
      if (this.own === undefined || order === undefined) return store();
      const ownId = this.written ?? this.own.id;
      // The engine decides when this replica restarts for a hot-plug that is under way.
      if (followsOrder(this.known, order, ownId) && !awaitsHotPlug(order, ownId))
        await this.changeTo(order.current, order.hotPlug !== undefined);
      this.known = order;
      await store().finally(() => {
        // After the engine has reported that the order is stored.
        if (this.restarts) setImmediate(this.ports.stop);
      });
    });
  }

  /** For the hello. */
  offer(): ShapeOffer | null {
    const { known: order } = this;
    const isAgreed = order?.current.id === this.own?.id || awaitsHotPlug(order, this.own?.id);
    if (order === undefined || !isAgreed || this.restarts) return null;
    return { order, view: this.ports.engine().core.status.view };
  }

  /** From the hello of a member that is refused for its settings. */
  offered(offer: ShapeOffer): void {
    if (this.own === undefined || this.restarts || this.adopting) return;
    const { vm, core, role } = this.ports.engine();
    const { view } = core.status;
    const hasGuest = vm.guest.state.phase !== 'absent';
    const verdict = judgeOffer(offer, { known: this.known, ownId: this.own.id, view, hasGuest });
    if (verdict === 'supersede' && role === 'primary') void vm.admin.shape.stage(offer.order.current, view);
    if (verdict === 'join') vm.record.adoptShape(offer.order);
    if (verdict !== 'adopt') return;
    this.adopting = true;
    void this.changes.run(() => this.adopt(offer.order)).finally(() => (this.adopting = false));
  }

  private async adopt(order: ShapeOrder): Promise<void> {
    if (this.restarts) return;
    try {
      await this.changeTo(order.current, order.hotPlug !== undefined);
      this.ports.engine().vm.record.adoptShape(order);
      this.ports.stop();
    } catch (error) {
      this.ports.log('error', `CHANGE_REFUSED: the VM's new shape cannot be stored: ${messageOf(error)}`);
    }
  }

  /** `isHotPlug`: the VM may have kept its boot, so the log's guests may still exist. */
  private async changeTo(shape: Shape, isHotPlug: boolean): Promise<void> {
    const { running, engine, log } = this.ports;
    this.paths.require(shape);
    engine().vm.admin.shape.retire();
    await running.change((config) => {
      const place = { directory: this.place.directory, config };
      const next = withShape(place, shape);
      returningDisks(place, next, this.node).forEach(keepEarlierImage);
      return next;
    });
    if (!isHotPlug) await replaceFileAsync(this.marker, `${shape.id}\n`);
    this.isHotPlug = isHotPlug;
    this.written = shape.id;
    const changes = describeChanges(qemuVmOf(this.place.config), shape);
    log('info', `the replica restarts with the VM's new shape: ${changes.join(', ')}`);
  }
}

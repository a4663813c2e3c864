/** Writes a new shape of the VM into this host's configuration, and has the replica restart with it (src/guest/shape.ts). */
import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';

import { describeChanges, qemuVmOf, shapeOf, withShape } from '../api/vm-shape.js';
import type { ShapeStatus } from '../api/vm-shape.js';
import type { ClusterPlace } from '../api/lifecycle.js';
import type { ReplicaEngine } from '../engine/replica.js';
import { followsOrder, judgeOffer } from '../guest/shape.js';
import type { Shape, ShapeOffer, ShapeOrder } from '../guest/shape.js';
import { messageOf } from '../lib/errors.js';
import { replaceFile } from '../lib/forced-file.js';
import { CheckedPaths } from './checked-paths.js';
import type { RunningConfig } from './running-config.js';

export interface ShapePorts {
  readonly running: RunningConfig;
  readonly engine: () => ReplicaEngine;
  /** Stops the replica cleanly. */
  readonly stop: () => void;
  readonly log: (level: 'info' | 'error', text: string) => void;
}

export class ShapeFollower {
  /** undefined: the VM has no virtual hardware. */
  readonly own: Shape | undefined;
  /** The process before this one stopped for a change of the shape. */
  readonly reshaped: boolean;
  readonly paths: CheckedPaths;
  private readonly place: ClusterPlace;
  private readonly marker: string;
  private readonly ports: ShapePorts;
  private known: ShapeOrder | undefined;
  /** Id of the shape in falcon.json, once that has changed. */
  private written: string | null = null;

  constructor(place: ClusterPlace, node: string, known: ShapeOrder | undefined, ports: ShapePorts) {
    this.place = place;
    this.ports = ports;
    this.known = known;
    this.own = place.config.vm.kind === 'qemu' ? shapeOf(place.config) : undefined;
    this.paths = new CheckedPaths(place, node, known?.next ?? null);
    this.marker = join(place.directory, node, 'reshaped');
    this.reshaped = existsSync(this.marker) && statSync(this.marker).size > 0;
    // Durably, before the log grows: it must not speak for entries of the new shape.
    if (this.reshaped) replaceFile(this.marker, '');
  }

  get restarts(): boolean {
    return this.written !== null;
  }

  get status(): ShapeStatus | undefined {
    if (this.own === undefined) return undefined;
    const { pending: shape, order } = this.ports.engine().vm.shape;
    return {
      id: this.own.id,
      earlier: order?.earlier ?? [],
      pending: shape && { shape, changes: describeChanges(qemuVmOf(this.place.config), shape) },
    };
  }

  /** Called before the order is stored, so that a crash in between repeats it. Errors: those of RunningConfig.change. */
  learn(order: ShapeOrder | undefined): void {
    if (this.own === undefined || order === undefined) return;
    if (followsOrder(this.known, order, this.written ?? this.own.id)) this.changeTo(order.current);
    this.known = order;
  }

  /** For the hello. */
  offer(): ShapeOffer | null {
    const { known: order } = this;
    if (order === undefined || order.current.id !== this.own?.id || this.restarts) return null;
    return { order, view: this.ports.engine().core.status.view };
  }

  /** From the hello of a member that is refused for its settings. */
  offered(offer: ShapeOffer): void {
    if (this.own === undefined || this.restarts) return;
    const { vm, core, role } = this.ports.engine();
    const { view } = core.status;
    const hasGuest = vm.guest.state.phase !== 'absent';
    const verdict = judgeOffer(offer, { known: this.known, ownId: this.own.id, view, hasGuest });
    if (verdict === 'supersede' && role === 'primary') void vm.shape.stage(offer.order.current, view);
    if (verdict !== 'adopt') return;
    try {
      this.changeTo(offer.order.current);
      vm.record.adoptShape(offer.order);
    } catch (error) {
      this.ports.log('error', `CHANGE_REFUSED: the VM's new shape cannot be stored: ${messageOf(error)}`);
    }
  }

  private changeTo(shape: Shape): void {
    const { running, engine, stop, log } = this.ports;
    this.paths.require(shape);
    engine().vm.shape.retire();
    running.change((config) => withShape({ directory: this.place.directory, config }, shape));
    replaceFile(this.marker, `${shape.id}\n`);
    this.written = shape.id;
    const changes = describeChanges(qemuVmOf(this.place.config), shape);
    log('info', `the replica restarts with the VM's new shape: ${changes.join(', ')}`);
    stop();
  }
}

/**
 * Judges backups that receive checkpoints, from outside. A guest stamps its memory at each checkpoint, and the simulator
 * records checksums of its whole state then. A backup must have exactly the state that its stamp names. One whose repair has
 * brought no checkpoint must have its own.
 */
import { assert } from '../../src/lib/assert.js';
import { entryKinds } from '../../src/ports/data-plane.js';
import { crc32c } from '../../src/wire/crc32c.js';
import type { SimGuestState } from './native-simulation.js';
import type { SimNode, World } from './world.js';

type Part = keyof SimGuestState;
const allParts: readonly Part[] = ['memory', 'disk', 'devices', 'frames', 'digest'];

export class PassiveChecker {
  activations = 0;
  /** Activations after a repair that has replaced the guest. */
  repairs = 0;
  private readonly world: World;
  /** For a guest in a repair, the state in which that began. */
  private readonly passive = new Map<SimNode, { stamp: number; state: SimGuestState } | null>();
  /** By stamp, the machine of the guest that took the checkpoint. */
  private readonly machines = new Map<number, string>();

  constructor(world: World) {
    this.world = world;
  }

  /** After every step, so that a stamp is first seen on its source. */
  look({ seen, guest }: SimNode): void {
    if (guest !== null && !this.machines.has(seen.stamp))
      this.machines.set(seen.stamp, guest.devices.description);
  }

  has(node: SimNode): boolean {
    return this.passive.has(node);
  }

  isRepaired(node: SimNode): boolean {
    return this.passive.get(node) != null;
  }

  forget(node: SimNode): void {
    this.passive.delete(node);
  }

  /** Epochs may have reached its memory already. Its disk follows in batches. */
  joined(node: SimNode, stamp: number): void {
    this.passive.set(node, null);
    assert(
      node.seen.stamp >= stamp,
      `a torn checkpoint: passive backup ${node.id} is older than its session`,
    );
    this.compare(node, node.seen.stamp, ['memory']);
  }

  /** A session has left it active. Before the guest takes its first step. */
  loaded(node: SimNode, stamp: number): void {
    this.forget(node);
    this.compare(node, stamp, allParts);
  }

  repairBegins(node: SimNode): void {
    this.passive.set(node, { stamp: node.seen.stamp, state: this.stateOf(node) });
  }

  /** It follows a new primary's stream from the view-start `op`, without a session. */
  continued(node: SimNode, op: number): void {
    const [entry] = this.world.sim.entries(node.id, op, op + 1);
    const isViewStart = entry === undefined || entry.kind === entryKinds.viewStart;
    assert(isViewStart, `passive backup ${node.id} continues from op ${op}, which starts no view`);
    this.compare(node, node.seen.stamp, ['memory']);
  }

  /** Before the guest takes its first step. */
  activated(node: SimNode): void {
    const own = this.passive.get(node) ?? null;
    this.forget(node);
    if (own?.stamp === node.seen.stamp)
      return this.require(node, own.state, 'its own state', ['memory', 'disk']);
    this.compare(node, node.seen.stamp, allParts);
    if (own === null) this.activations++;
    else this.repairs++;
  }

  private stateOf({ id, guest }: SimNode): SimGuestState {
    return { ...this.world.sim.guestState(id), devices: crc32c(guest!.deviceState) };
  }

  private compare(node: SimNode, stamp: number, parts: readonly Part[]): void {
    assert(
      this.machines.get(stamp) === node.guest!.devices.description,
      `checkpoint ${stamp} has crossed a change of the machine of ${node.id}`,
    );
    this.require(node, this.world.sim.checkpointState(stamp), `checkpoint ${stamp}`, parts);
  }

  private require(node: SimNode, wanted: SimGuestState | null, name: string, parts: readonly Part[]): void {
    const found = this.stateOf(node);
    const differing = parts.filter(
      (part) => found[part] !== wanted?.[part] && !(part === 'disk' && this.world.hasRot),
    );
    assert(
      differing.length === 0,
      `a torn checkpoint: backup ${node.id} differs from ${name} in ${differing.join(', ')}`,
    );
  }
}

/**
 * Judges passive backups from outside. A guest stamps its memory at each checkpoint, and the simulator records checksums of
 * its whole state then. A backup must have exactly the state that its stamp names, or still that of its session.
 */
import { assert } from '../../src/lib/assert.js';
import { entryKinds } from '../../src/ports/data-plane.js';
import { crc32c } from '../../src/wire/crc32c.js';
import { sameImage } from './guest.js';
import type { SimGuestState } from './native-simulation.js';
import type { Capture, SimNode, World } from './world.js';

/** In test/sim/native/sim_guest.cc. */
const stampOffset = 16;

export class PassiveChecker {
  activations = 0;
  private readonly world: World;
  private readonly joinedWith = new Map<SimNode, Capture>();

  constructor(world: World) {
    this.world = world;
  }

  has(node: SimNode): boolean {
    return this.joinedWith.has(node);
  }

  forget(node: SimNode): void {
    this.joinedWith.delete(node);
  }

  /** Epochs may have reached its memory already. Its disk follows in batches. */
  joined(node: SimNode, session: Capture): void {
    this.joinedWith.set(node, session);
    this.compare(node, ['memory']);
  }

  /** It follows a new primary's stream from the view-start `op`, without a session. */
  continued(node: SimNode, op: number): void {
    const [entry] = this.world.sim.entries(node.id, op, op + 1);
    const isViewStart = entry === undefined || entry.kind === entryKinds.viewStart;
    assert(isViewStart, `passive backup ${node.id} continues from op ${op}, which starts no view`);
    this.compare(node, ['memory']);
  }

  /** Before the guest takes its first step. */
  activated(node: SimNode): void {
    this.compare(node, ['memory', 'disk', 'devices', 'frames', 'digest']);
    this.forget(node);
    this.activations++;
  }

  private compare(node: SimNode, parts: readonly (keyof SimGuestState)[]): void {
    const { id, guest, seen } = node;
    const { sim } = this.world;
    const session = this.joinedWith.get(node)!;
    const { buffer, byteOffset } = session.image.bytes;
    if (seen.stamp === new DataView(buffer, byteOffset).getUint32(stampOffset, true)) {
      const same = sameImage(guest!.image()!, session.image) && seen.digest === session.digest;
      assert(same, `a torn checkpoint: passive backup ${id} has had no epoch, and differs from its session`);
      return;
    }
    const wanted = sim.checkpointState(seen.stamp);
    const found = { ...sim.guestState(id), devices: crc32c(guest!.devices) };
    const differing = parts.filter((part) => found[part] !== wanted?.[part]);
    assert(
      differing.length === 0,
      `a torn checkpoint: passive backup ${id} differs from checkpoint ${seen.stamp} in ${differing.join(', ')}`,
    );
  }
}

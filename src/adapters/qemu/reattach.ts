/** Attaches a QEMU that has outlived its daemon to this daemon's rings. Every step may be repeated. */
import { closeSync, existsSync } from 'node:fs';

import type { AdoptionOutcome, GuestCallbacks } from '../../ports/guest.js';
import { isOlderAnswer } from './qemu-release.js';
import type { Machine } from './machine.js';
import { type Orphan, renewLinks } from './orphan.js';
import type { QemuOptions } from './qemu-process.js';
import { handlingOf } from './run-states.js';

export class Reattachment {
  private readonly machine: Machine;
  private readonly options: QemuOptions;
  /** The sockets for the next attempt. */
  private links: readonly number[];
  private isLinked = false;

  constructor(machine: Machine, { links }: Orphan, options: QemuOptions) {
    this.machine = machine;
    this.options = options;
    this.links = links;
  }

  /** `fits`: whether the guest has this replica's disks and NICs, after adding what it may. Errors: QMP_FAILED, VM_LINK. */
  async attempt({ onEmpty }: GuestCallbacks, fits: () => Promise<boolean>): Promise<AdoptionOutcome> {
    const { machine, options } = this;
    const { survival, handover, tapFds } = options;
    if (machine.ramPath === '' || survival === undefined || !(await fits()))
      return blocked(
        'the configuration differs from its virtual hardware or disk paths: undo that change, and restart the replica',
      );
    const answer = await machine.qmp.execute('query-falcon');
    const { status, frozen } = answer as { readonly status?: unknown; readonly frozen?: unknown };
    if (frozen === true || handlingOf(answer).isFinal === true)
      return { type: 'dead', detail: `QEMU_LOST it cannot be adopted: it is ${String(status)}` };
    if (isOlderAnswer(answer))
      return blocked('its QEMU is of a release before 0.4.0: install 0.4.0, and restart the replica');
    if (machine.mayMigrate && handover !== undefined && existsSync(handover.file))
      return blocked('falcon unprotect is moving it; if that command has ended, run it again');
    // One that has yet to notice the end of its daemon runs, and pauses when it is attached.
    if (!handlingOf(answer).isPaused && !['running', 'suspended'].includes(String(status)))
      return blocked(`its QEMU is in the state ${String(status)}`);
    if (machine.mayMigrate) await machine.allowMigration(false);
    if (!this.isLinked) {
      if (this.links.length !== tapFds.length) {
        this.close();
        this.links = await renewLinks(survival.socket, tapFds.length);
      }
      onEmpty(this.links);
      this.close();
      await machine.qmp.execute('falcon-reattach');
      this.isLinked = true;
    }
    return { type: 'attached' };
  }

  close(): void {
    for (const fd of this.links) closeSync(fd);
    this.links = [];
  }
}

function blocked(detail: string): AdoptionOutcome {
  return { type: 'blocked', detail };
}

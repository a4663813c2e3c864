/** Joins the console server to the engine and to QEMU. */
import type { QemuGuest } from '../../adapters/qemu/qemu.js';
import type { ReplicatedVm } from '../../engine/replicated-vm.js';
import { inEngine } from '../../lib/side-job.js';
import type { ConsoleGuest } from './console-session.js';

/** `qemu`: null on a witness, and for a cluster without a VM. */
export function consoleGuest(vm: ReplicatedVm, qemu: Pick<QemuGuest, 'console'> | null): ConsoleGuest {
  return {
    current: () => qemu?.console ?? null,
    isVm: () => vm.hasConsole,
    bootOp: () => vm.guest.history.bootOp,
    barrier: () => inEngine(() => vm.afterInput()),
    betweenPauses: (work) =>
      new Promise((resolve, reject) => inEngine(() => vm.queue.enqueue(() => work().then(resolve, reject)))),
  };
}

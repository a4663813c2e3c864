// What the adapter reports when a guest stops without having been paused. The guest is unrunnable.S.
import { closeSync, openSync, readSync, writeSync } from 'node:fs';

import { Host, type Test } from '../qemu/host.js';
import { until } from '../qemu/lines.js';
import { refusal } from '../support/refusal.js';

const FLAG_ADDRESS = 0x200000;
const WAIT_MS = 60_000;

/** The reasons given to `onExit`. */
export interface StopsReport {
  /** Nobody uses the guest. */
  readonly unasked: readonly string[];
  /** A checkpoint tries to pause it right after KVM has stopped it. */
  readonly duringPause: readonly string[];
  readonly frozen: readonly string[];
}

function sleepBlocking(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

async function provoke(host: Host): Promise<void> {
  const ram = openSync(host.ram, 'r+');
  const flag = Buffer.alloc(1);
  const runs = async (): Promise<boolean> => readSync(ram, flag, 0, 1, FLAG_ADDRESS) === 1 && flag[0] === 1;
  await until('the kernel runs', runs, WAIT_MS);
  writeSync(ram, Buffer.of(2), 0, 1, FLAG_ADDRESS);
  closeSync(ram);
}

export async function measureStops(t: Test, kernel: string): Promise<StopsReport> {
  const host = new Host(t, { accelerator: 'kvm', kernel, initrd: kernel, memoryMiB: 16 });
  const exits = (): string[] => host.happened.filter((what) => what !== 'empty');
  const exitsAfter = async (work: () => Promise<void>): Promise<string[]> => {
    host.happened.length = 0;
    await host.guest.start(host);
    await work();
    await refusal(host.guest.pause());
    await host.guest.stop();
    return exits();
  };
  return {
    unasked: await exitsAfter(async () => {
      await provoke(host);
      await until('the guest counts as lost', async () => exits().length > 0, WAIT_MS);
    }),
    duringPause: await exitsAfter(async () => {
      await provoke(host);
      // Without a turn of the event loop, the adapter receives the STOP event only after it has asked for the pause.
      sleepBlocking(200);
      await refusal(host.guest.pause());
      // On a slow host the pause comes first.
      if (exits().length === 0) await host.guest.resume();
      await until('the guest counts as lost', async () => exits().length > 0, WAIT_MS);
    }),
    frozen: await exitsAfter(() => host.guest.freeze()),
  };
}

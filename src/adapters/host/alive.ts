/**
 * Heartbeats on shared storage. An unreachable host may have lost only its network: while it still writes
 * there, its VMs are running. No clocks are compared: a heartbeat is fresh if it changes while it is
 * observed.
 */
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { sleep } from '../../lib/time.js';

export const sharedStorage = '/var/lib/falcon-shared';

function signOf(address: string, storage: string): string {
  return join(storage, '.alive', address);
}

/**
 * Writes heartbeats if the replica has a disk on that storage. Returns the function that stops them.
 * `trouble` gets only the first error.
 */
export function giveSigns(
  { address, disks }: { readonly address: string; readonly disks: readonly string[] },
  trouble: (error: unknown) => void,
  storage = sharedStorage,
): () => void {
  if (!disks.some((disk) => disk.startsWith(`${storage}/`))) return () => undefined;
  const path = signOf(address, storage);
  let [count, busy, told] = [0, false, false];
  const write = async (): Promise<void> => {
    // Hung storage must not use up the thread pool.
    if (busy) return;
    busy = true;
    try {
      await mkdir(dirname(path), { recursive: true });
      await writeFile(path, `${process.pid} ${++count}\n`);
    } catch (error) {
      if (!told) trouble(error);
      told = true;
    }
    busy = false;
  };
  void write();
  const timer = setInterval(() => void write(), bounds.aliveEveryMs);
  return () => {
    clearInterval(timer);
    void rm(path, { force: true }).catch(() => undefined);
  };
}

/**
 * Whether the host at `address` writes heartbeats now; null: none is expected, or this host cannot see that
 * storage.
 */
export async function givesSigns(address: string, storage = sharedStorage): Promise<boolean | null> {
  const look = async (): Promise<boolean | null> => {
    const before = await read(signOf(address, storage));
    if (before === null) return null;
    await sleep(bounds.aliveLookMs);
    const after = await read(signOf(address, storage));
    return after === null ? null : after !== before;
  };
  // If the storage hangs, other evidence decides.
  return await Promise.race([look(), sleep(2 * bounds.aliveLookMs).then(() => null)]);
}

function read(path: string): Promise<string | null> {
  return readFile(path, 'utf8').catch(() => null);
}

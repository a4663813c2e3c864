/**
 * Signs of life on storage that hosts share. A host that nobody hears may have lost its network alone: while it writes there, its VMs are at work. No
 * clocks are compared: a sign that changes while somebody looks is a new one.
 */
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { sleep } from '../../lib/time.js';

export const sharedStorage = '/var/lib/falcon-shared';

function signOf(address: string, storage: string): string {
  return join(storage, '.alive', address);
}

/** While a replica runs whose disks are there. Returns what ends it. `trouble`: told once. */
export function giveSigns(
  { address, disks }: { readonly address: string; readonly disks: readonly string[] },
  trouble: (error: unknown) => void,
  storage = sharedStorage,
): () => void {
  if (!disks.some((disk) => disk.startsWith(`${storage}/`))) return () => undefined;
  const path = signOf(address, storage);
  let [count, busy, told] = [0, false, false];
  const write = async (): Promise<void> => {
    // Storage that hangs must not take one thread after the other.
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

/** Whether the host at `address` gives signs now; null: none is expected of it, or this host does not see that storage. */
export async function givesSigns(address: string, storage = sharedStorage): Promise<boolean | null> {
  const look = async (): Promise<boolean | null> => {
    const before = await read(signOf(address, storage));
    if (before === null) return null;
    await sleep(bounds.aliveLookMs);
    const after = await read(signOf(address, storage));
    return after === null ? null : after !== before;
  };
  // Storage may hang: then others tell.
  return await Promise.race([look(), sleep(2 * bounds.aliveLookMs).then(() => null)]);
}

function read(path: string): Promise<string | null> {
  return readFile(path, 'utf8').catch(() => null);
}

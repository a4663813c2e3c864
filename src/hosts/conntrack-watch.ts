/**
 * Clears what this host's connection tracking knows of the VM's connections, each time that the VM may have moved.
 *
 * While the VM serves elsewhere its connections advance unseen. When it returns, their segments are outside the
 * tracked windows, and a firewall that drops invalid packets stalls them for days.
 *
 * An established entry loses its window at once, but is left to expire. Its other end may be on this host, whose
 * firewall then needs the entry to accept replies.
 */
import { closeSync, watchFile } from 'node:fs';

import { loadNative, withNativeErrors } from '../adapters/addon/native.js';
import { Conntrack, tracksConnections } from '../adapters/host/conntrack.js';
import { type LanRecord, readLanRecord } from '../api/directory/lan-record.js';
import type { Say } from '../api/host/lifecycle.js';
import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import { onExit } from '../lib/on-exit.js';

/** Returns how many entries were stale. Throws the kernel's error. */
export function clearConntrack({ addresses, isPrimary }: Omit<LanRecord, 'view'>): number {
  if (!tracksConnections()) return 0;
  const socket = withNativeErrors(() => loadNative().netfilterSocket());
  using _ = onExit(() => closeSync(socket));
  const conntrack = new Conntrack(socket);
  let cleared = 0;
  for (const connection of conntrack.connectionsOf(new Set(addresses))) {
    const expires = !isPrimary && connection.timeoutSeconds > bounds.staleConnectionSeconds;
    // The handshake may have completed elsewhere. Every later segment would be invalid.
    if (connection.isOpening) conntrack.remove(connection);
    else if (expires) conntrack.forgetWindow(connection, bounds.staleConnectionSeconds);
    else if (connection.checksWindow) conntrack.forgetWindow(connection, null);
    else continue;
    cleared++;
  }
  return cleared;
}

/** Follows the daemon's record at `path`, without keeping this process alive. */
export function watchConntrack(path: string, say: Say): void {
  let failure: string | null = null;
  let retry: NodeJS.Timeout | undefined;
  const clear = (): void => {
    clearTimeout(retry);
    const record = readLanRecord(path);
    if (record === null) return;
    try {
      const cleared = clearConntrack(record);
      if (cleared > 0 && !record.isPrimary) say(`cleared the tracking of ${cleared} connections of the VM`);
      failure = null;
    } catch (error) {
      if (messageOf(error) !== failure) say(`cannot clear connection tracking: ${messageOf(error)}`);
      failure = messageOf(error);
      retry = setTimeout(clear, bounds.tapLookMs).unref();
    }
  };
  watchFile(path, { interval: bounds.lanRecordMs, persistent: false }, clear);
  clear();
}

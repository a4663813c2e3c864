/**
 * A host's side of the reservations of a replication port or a VM's name. A command chooses them minutes before a stored
 * configuration shows them. Each is a kernel lock that `falcon-host serve` holds until its session ends.
 */
import { createHash } from 'node:crypto';
import { mkdirSync, statSync } from 'node:fs';
import { join } from 'node:path';

import { takeLock, type Lock } from '../adapters/lock.js';
import { openLastGood } from '../api/directory/cluster.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { namesIn } from '../lib/optional-file.js';
import { makePrivate } from '../lib/private.js';
import { replicaHere } from './hosted.js';
import { hostedClusters } from './unit.js';

export interface Choice {
  readonly kind: 'port' | 'name';
  readonly value: string;
}

/** Bounds the descriptors of one session. A command keeps what it has won on some hosts and lost on another. */
const heldMax = 256;

export class Reservations {
  private readonly held = new Map<string, Lock>();
  private readonly folder: string;
  private readonly inUse: () => readonly Choice[];

  /** `inUse`: by the VMs that are stored on the host. */
  constructor(folder: string, inUse: () => readonly Choice[]) {
    this.folder = folder;
    this.inUse = inUse;
  }

  /** false: a VM or another session has it. Errors: REQUEST_INVALID, NOT_PRIVATE, LOCK_UNUSABLE. */
  reserve({ kind, value }: Choice): boolean {
    // Ports belong to a network namespace, and several of those may share /run.
    const key = `${statSync('/proc/self/ns/net').ino} ${value}`;
    const file = `${kind}-${createHash('sha256').update(key).digest('hex').slice(0, 16)}`;
    if (!this.held.has(file) && this.held.size >= heldMax)
      throw new FalconError('REQUEST_INVALID', `a session holds at most ${heldMax} reservations`);
    makePrivate(this.folder);
    const lock = this.held.get(file) ?? takeLock(join(this.folder, file));
    if (lock === null) return false;
    this.held.set(file, lock);
    // Read under the lock: its previous holder stored its VM before it released it.
    if (!this.inUse().some((used) => used.kind === kind && used.value === value)) return true;
    lock.release();
    this.held.delete(file);
    return false;
  }

  /** The end of the process does this too. */
  release(): void {
    for (const lock of this.held.values()) lock.release();
    this.held.clear();
  }
}

const runDirectory = '/run/falcon';
const ofSession = new Reservations(join(runDirectory, 'reserved'), storedChoices);

/** The host request `reserve`. */
export function reserveHere(choice: Choice): boolean {
  mkdirSync(runDirectory, { recursive: true, mode: 0o755 });
  return ofSession.reserve(choice);
}

function storedChoices(): Choice[] {
  return namesIn(hostedClusters).flatMap((name): Choice[] => {
    try {
      const { config, node } = replicaHere(name, openLastGood);
      // A directory under another name has been put aside, or is still arriving.
      if (config.cluster !== name) return [];
      return [
        { kind: 'port', value: String(node.port) },
        { kind: 'name', value: config.vmName ?? name.replace(/-[0-9a-f]{8}$/, '') },
      ];
    } catch (error) {
      if (asFalconError(error).code === 'INTERNAL') throw error;
      return [];
    }
  });
}

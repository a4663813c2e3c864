/** The directory of a snapshot, through which the process that reads it and the daemon that guards it learn of each other. */
import { readFile, statfs, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { nodeFile } from '../../state/node-files.js';

/** The start time distinguishes a process from a later one with its pid. */
const processSchema = z.object({ pid: z.int().min(2), startedAt: z.string() });
const usersSchema = z.object({ readers: z.array(processSchema), servers: z.array(processSchema) });

export interface LiveProcess {
  readonly pid: number;
  readonly startedAt: string;
  readonly suspended: boolean;
}

export class SnapshotFiles {
  /** Exists from before a backup touches QEMU until it has cleaned up. */
  readonly directory: string;
  /** Its modification time changes while the backup makes progress. */
  readonly usersFile: string;
  private readonly reasonFile: string;
  private readonly nodeDirectory: string;

  constructor(nodeDirectory: string) {
    this.nodeDirectory = nodeDirectory;
    this.directory = nodeFile(nodeDirectory, 'backupUndo');
    this.usersFile = join(this.directory, 'users.json');
    this.reasonFile = join(this.directory, 'aborted');
  }

  undoImage(disk: number): string {
    return join(this.directory, `${disk}.qcow2`);
  }

  /** null: the volume has room for the snapshot to grow. */
  async whyNoRoom(): Promise<string | null> {
    const { bavail, bsize } = await statfs(this.nodeDirectory);
    if (bavail * bsize >= bounds.snapshotReserveMiB * mebibyte) return null;
    return `${this.nodeDirectory} has less than ${bounds.snapshotReserveMiB} MiB free for the snapshot`;
  }

  /** The pids of the backup, and of the qemu-nbd of each undo image. */
  async recordUsers(reader: number, servers: readonly number[]): Promise<void> {
    const users = { readers: await inspect([reader]), servers: await inspect(servers) };
    await writeFile(this.usersFile, JSON.stringify(users), { mode: 0o600 });
  }

  /** Those that still run. The file is missing or incomplete while a snapshot begins. */
  async users(kind: 'readers' | 'servers'): Promise<LiveProcess[]> {
    const recorded = await readFile(this.usersFile, 'utf8')
      .then((text) => usersSchema.parse(JSON.parse(text))[kind])
      .catch(() => []);
    const live = await inspect(recorded.map(({ pid }) => pid));
    return live.filter((one) =>
      recorded.some(({ pid, startedAt }) => pid === one.pid && startedAt === one.startedAt),
    );
  }

  recordProgress(): Promise<void> {
    const now = new Date();
    return utimes(this.usersFile, now, now);
  }

  /** A full volume loses the reason, which must not delay the abort. */
  async recordAbort(why: string): Promise<void> {
    await writeFile(this.reasonFile, why, { mode: 0o600 }).catch(() => undefined);
  }

  /** null: the daemon has recorded no abort. */
  async whyAborted(): Promise<string | null> {
    return (await readFile(this.reasonFile, 'utf8').catch(() => '')) || null;
  }
}

async function inspect(pids: readonly number[]): Promise<LiveProcess[]> {
  const startTimeField = 19;
  const found: LiveProcess[] = [];
  for (const pid of pids) {
    const stat = await readFile(`/proc/${pid}/stat`, 'latin1').catch(() => '');
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    const startedAt = fields[startTimeField];
    if (startedAt !== undefined) found.push({ pid, startedAt, suspended: fields[0] === 'T' });
  }
  return found;
}

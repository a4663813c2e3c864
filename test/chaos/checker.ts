/**
 * Judges a chaos run by what clients and the operator observe. It is pure, and nothing that Falcon reports about
 * itself can excuse a violation. Times are monotonic milliseconds.
 */
export const writeKinds = ['row', 'file'] as const;
export type WriteKind = (typeof writeKinds)[number];

export interface CommandRecord {
  readonly name: string;
  readonly startedMs: number;
  /** null: it hung, or a signal ended it. */
  readonly status: number | null;
  readonly expected: number;
  readonly stderr: string;
}

export class Checker {
  readonly violations: string[] = [];
  readonly commands: Record<string, number> = {};
  readonly counts = {
    hostDeaths: 0,
    primaryDeaths: 0,
    /** A death in the middle of a switch counts for both. */
    deathsWithPassive: 0,
    deathsWithActive: 0,
    hostReboots: 0,
    primaryReboots: 0,
    failedStarts: 0,
    commandsUnderDeath: 0,
    commandsFailedUnderDeath: 0,
    sharedCauses: 0,
    reboots: 0,
    bootIdChecks: 0,
    /** Responses to clients that had waited for a queue or a lock. */
    wakeUps: 0,
    brokenConnections: 0,
    lostWrites: 0,
    longestStallMs: 0,
    aloneMs: 0,
  };
  /** The clients' longest wait for a write, by the fault that came last. Reboots are excluded. */
  readonly longestWaitMs: Record<string, number> = {};
  private cause = 'commands';
  /** When each id was acknowledged. */
  private readonly writes = { row: new Map<string, number>(), file: new Map<string, number>() };
  /** All daemons have died, and with them the translation of connections. */
  allowsResets = false;
  private readonly bootIds: string[] = [];
  private shuttingDown = false;
  private lastDeathMs = -Infinity;
  /** The primary may be alone: a failure or a boot has happened, and protection has not returned yet. */
  private recovering = true;
  private aloneSinceMs: number | null = null;

  get bootId(): string | undefined {
    return this.bootIds.at(-1);
  }

  writeCount(kind: WriteKind): number {
    return this.writes[kind].size;
  }

  acknowledged(kind: WriteKind, id: string, sentMs: number, nowMs: number): void {
    if (this.writes[kind].has(id)) this.violations.push(`${id} was acknowledged twice`);
    else this.writes[kind].set(id, nowMs);
    if (this.shuttingDown) return;
    this.counts.longestStallMs = Math.max(this.counts.longestStallMs, nowMs - sentMs);
    this.longestWaitMs[this.cause] = Math.max(this.longestWaitMs[this.cause] ?? 0, nowMs - sentMs);
  }

  /** `found` must hold every write that was acknowledged before the read or the backup began. */
  contents(where: string, kind: WriteKind, found: ReadonlySet<string>, beganMs: number): void {
    const lost = [...this.writes[kind]].filter(([id, atMs]) => atMs <= beganMs && !found.has(id));
    if (lost[0] === undefined) return;
    this.counts.lostWrites += lost.length;
    const [id, atMs] = lost[0];
    const first = `${id}, acknowledged ${Math.round(beganMs - atMs)} ms earlier`;
    this.violations.push(`${where} lacks ${lost.length} acknowledged ${kind}s; the first is ${first}`);
  }

  connectionBroke(client: string, why: string): void {
    if (this.shuttingDown || this.allowsResets) return;
    this.counts.brokenConnections++;
    this.violations.push(`the connection of ${client} broke: ${why}`);
  }

  /** The operator reboots or stops the guest. Connections may break until `guestSeen`. */
  shutdownOrdered(): void {
    this.shuttingDown = true;
    this.recovering = true;
  }

  /** The kernel's boot id must be new after a shutdown, and unchanged otherwise. */
  guestSeen(bootId: string): void {
    this.counts.bootIdChecks++;
    if (this.shuttingDown) {
      if (this.bootIds.includes(bootId)) this.violations.push(`the guest did not reboot: boot id ${bootId}`);
      else this.counts.reboots++;
    } else if (this.bootId !== undefined && this.bootId !== bootId) {
      this.violations.push('the guest rebooted without an order');
    }
    if (this.bootId !== bootId) this.bootIds.push(bootId);
    this.shuttingDown = false;
  }

  /** `backups`: the kind of each in-sync backup just before. */
  hostDied(
    role: 'primary' | 'backup' | 'witness',
    nowMs: number,
    backups: readonly ('active' | 'passive')[],
  ): void {
    this.counts.hostDeaths++;
    if (role === 'primary') this.counts.primaryDeaths++;
    if (backups.includes('passive')) this.counts.deathsWithPassive++;
    if (backups.includes('active')) this.counts.deathsWithActive++;
    this.lastDeathMs = nowMs;
    this.faultBegan(`host death, ${role}`);
  }

  /** An orderly reboot excuses no failed command, no broken connection and no other boot id. */
  hostRebooted(role: 'primary' | 'backup' | 'witness'): void {
    this.counts.hostReboots++;
    if (role === 'primary') this.counts.primaryReboots++;
    this.faultBegan(`host reboot, ${role}`);
  }

  startFailed(): void {
    this.counts.failedStarts++;
  }

  /** Waits count for this kind of fault until the next one, or until `commandsBegan`. */
  faultBegan(kind: string): void {
    this.cause = kind;
    this.recovering = true;
  }

  sharedCauseBegan(kind: string): void {
    this.counts.sharedCauses++;
    this.faultBegan(kind);
  }

  commandsBegan(): void {
    this.cause = 'commands';
  }

  recovered(): void {
    this.recovering = false;
  }

  /** A command may fail only if a host died while it ran, and it may never hang. */
  commandEnded({ name, startedMs, status, expected, stderr }: CommandRecord): void {
    this.commands[name] = (this.commands[name] ?? 0) + 1;
    const underDeath = this.lastDeathMs >= startedMs;
    if (underDeath) this.counts.commandsUnderDeath++;
    if (status === expected) return;
    if (status === null) this.violations.push(`falcon ${name} hung or crashed: ${stderr}`);
    else if (underDeath && status !== 0) this.counts.commandsFailedUnderDeath++;
    else this.violations.push(`falcon ${name} exited with ${status}, not ${expected}: ${stderr}`);
  }

  /** A sample of the primary's `release.inSync` counts until the next sample. */
  inSyncSampled(inSync: readonly string[] | null, nowMs: number): void {
    if (this.aloneSinceMs !== null) this.counts.aloneMs += nowMs - this.aloneSinceMs;
    this.aloneSinceMs = inSync?.length === 1 && !this.recovering ? nowMs : null;
  }
}

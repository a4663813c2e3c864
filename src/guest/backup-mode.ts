/**
 * Whether backups execute the log or receive checkpoints. The cost of either way is how long output is held.
 *
 * Active backups that cost more than passive ones did become passive within a second. The opposite cannot be measured
 * while they are passive, so it is tried, and less often after each trial that fails.
 */
import type { Milliseconds } from '../consensus/types.js';
import type { BackupSetting } from '../lib/release-mode.js';

export interface BackupPolicyOptions {
  /** Hold times are averaged over so long. */
  readonly windowMs: Milliseconds;
  /** What passive backups are taken to cost until that is measured. */
  readonly assumedMs: Milliseconds;
  /** Until active backups are tried again. Doubles up to the second. */
  readonly trialMinMs: Milliseconds;
  readonly trialMaxMs: Milliseconds;
}

export const defaultBackupPolicy: BackupPolicyOptions = {
  windowMs: 100,
  assumedMs: 3,
  trialMinMs: 30_000,
  trialMaxMs: 30 * 60_000,
};

export type BackupObstacle =
  /** The QEMU in use takes no checkpoints. */
  | 'unsupported'
  /** A member runs a release without passive backups. */
  | 'older-member';

export type BackupMode =
  | { readonly mode: 'active'; readonly reason: 'configured' | 'cheaper' | 'trial' | BackupObstacle }
  /** `inherited`: they were passive under the previous primary. */
  | { readonly mode: 'passive'; readonly reason: 'configured' | 'cheaper' | 'inherited' };

export interface CostSample {
  readonly now: Milliseconds;
  /** Running totals: frames that have left, and how long they were held. */
  readonly frames: number;
  readonly heldMs: Milliseconds;
  /** Backups are joining or changing their kind, so the hold time says nothing of either. */
  readonly unsettled: boolean;
  readonly obstacle: BackupObstacle | null;
}

/** Active backups are given up when so many of the last windows with output cost so much more. */
const costly = { windows: 3, of: 5, factor: 1.25 } as const;
/** The weight of one window in the cost of passive backups. */
const smoothing = 1 / 8;

export class BackupModePolicy {
  private readonly setting: BackupSetting;
  private readonly options: BackupPolicyOptions;
  private chosen: BackupMode;
  private chosenAt: Milliseconds = 0;
  private obstacle: BackupObstacle | null = null;
  private window: CostSample | null = null;
  /** Whether each of the last windows was costly. */
  private recent: readonly boolean[] = [];
  private passiveMs: Milliseconds;
  private trialAfterMs: Milliseconds;

  constructor(setting: BackupSetting, options: BackupPolicyOptions) {
    this.setting = setting;
    this.options = options;
    this.chosen =
      setting === 'auto' ? { mode: 'active', reason: 'cheaper' } : { mode: setting, reason: 'configured' };
    this.passiveMs = options.assumedMs;
    this.trialAfterMs = options.trialMinMs;
  }

  get current(): BackupMode {
    const barred = this.obstacle !== null && this.setting !== 'active';
    return barred ? { mode: 'active', reason: this.obstacle! } : this.chosen;
  }

  /** This replica has become the primary. `passive`: it or another backup was. */
  lead(now: Milliseconds, passive: boolean): void {
    if (this.setting !== 'auto') return;
    this.choose(
      now,
      passive ? { mode: 'passive', reason: 'inherited' } : { mode: 'active', reason: 'cheaper' },
    );
  }

  step(sample: CostSample): void {
    const { window } = this;
    this.obstacle = sample.obstacle;
    if (this.setting !== 'auto') return;
    const skipped = sample.unsettled || sample.obstacle !== null;
    if (!skipped && window !== null && sample.now - window.now < this.options.windowMs) return;
    this.window = skipped ? null : sample;
    if (skipped || window === null || sample.frames === window.frames) return;
    const meanMs = (sample.heldMs - window.heldMs) / (sample.frames - window.frames);
    if (this.chosen.mode === 'active') this.judgeActive(sample.now, meanMs);
    else this.judgePassive(sample.now, meanMs);
  }

  private judgeActive(now: Milliseconds, meanMs: Milliseconds): void {
    const { trialMinMs, trialMaxMs } = this.options;
    const trial = this.chosen.reason === 'trial';
    this.recent = [...this.recent.slice(1 - costly.of), meanMs > costly.factor * this.passiveMs];
    if (this.recent.filter(Boolean).length >= costly.windows) {
      this.trialAfterMs = trial ? Math.min(2 * this.trialAfterMs, trialMaxMs) : trialMinMs;
      this.choose(now, { mode: 'passive', reason: 'cheaper' });
    } else if (trial && this.recent.length === costly.of && now - this.chosenAt >= trialMinMs) {
      this.choose(now, { mode: 'active', reason: 'cheaper' });
    }
  }

  private judgePassive(now: Milliseconds, meanMs: Milliseconds): void {
    // One stall must not make active backups look cheap for good.
    this.passiveMs += smoothing * (Math.min(meanMs, 2 * this.passiveMs) - this.passiveMs);
    if (now - this.chosenAt >= this.trialAfterMs) this.choose(now, { mode: 'active', reason: 'trial' });
  }

  private choose(now: Milliseconds, mode: BackupMode): void {
    this.chosen = mode;
    this.chosenAt = now;
    this.window = null;
    this.recent = [];
  }
}

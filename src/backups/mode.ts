/**
 * Chooses between active backups, which execute the logged input, and passive backups, which receive
 * checkpoints. The cost of a mode is the mean time for which output is held.
 *
 * Most services are not deterministic, so backups start passive. The cost of active backups can only be
 * measured by running them, so the policy runs trials, less often after each failed one. Active backups that
 * become more expensive are made passive within a second.
 *
 * A trial starts with one active backup, the canary, while f others stay passive. If the canary is slow or
 * diverges, output is released without it, so no client waits for a resync.
 */
import type { Milliseconds } from '../consensus/types.js';
import type { BackupSetting } from '../lib/release-mode.js';
import { bounds } from '../lib/bounds.js';
import { mebibyte } from '../lib/disks.js';

export interface BackupPolicyOptions {
  readonly initial: 'active' | 'passive';
  /** The length of one measurement window, over which hold times are averaged. */
  readonly windowMs: Milliseconds;
  /** The hold time that is assumed for passive backups until it has been measured. */
  readonly assumedMs: Milliseconds;
  /** A trial of active backups warms their caches for this many windows, then measures for as many again. */
  readonly trialWindows: number;
  /**
   * The time with output before a trial of active backups starts. It doubles after each failed trial, up to
   * `trialMaxMs`.
   */
  readonly trialMinMs: Milliseconds;
  readonly trialMaxMs: Milliseconds;
  /**
   * No trial of active backups starts while the guest writes faster than this, or soon afterwards, because
   * the resync of an active backup reads everything that was written since its previous resync.
   */
  readonly trialWriteMiBPerMs: number;
  /**
   * No trial of active backups starts below this output rate: running a guest on every host would cost more
   * than the few checkpoints do.
   */
  readonly trialFramesPerMs: number;
}

export const defaultBackupPolicy: BackupPolicyOptions = {
  initial: 'passive',
  windowMs: 100,
  assumedMs: 3,
  trialWindows: 10,
  trialMinMs: 30_000,
  trialMaxMs: 30 * 60_000,
  trialWriteMiBPerMs: 0.002,
  trialFramesPerMs: 0.03,
};

/** The guest does not support the checkpoint stream. */
export type BackupObstacle = 'unsupported';

/** `initial`: nothing has been measured yet. `inherited`: the previous primary had chosen this mode. */
type CommonReason = 'configured' | 'cheaper' | 'initial' | 'inherited';

export type BackupMode =
  | { readonly mode: 'active'; readonly reason: CommonReason | 'trial' | BackupObstacle }
  | { readonly mode: 'passive'; readonly reason: CommonReason };

/**
 * The state of the canary, the first backup to become active in a trial. `needed`: protection depends on it,
 * because fewer than f other backups are passive and in sync.
 */
export type CanaryState = 'needed' | 'in-sync' | 'behind' | 'diverged';

export interface CostSample {
  readonly now: Milliseconds;
  /** Running totals: the number of released frames, and the sum of their hold times. */
  readonly frames: number;
  readonly heldMs: Milliseconds;
  /** Running total of the disk extents that the guest has written, in MiB. */
  readonly diskMiB: number;
  /** Running totals of the checkpoint stream: dirty pages, and the bytes that were sent for them. */
  readonly pages: number;
  readonly bytes: number;
  /** Backups are joining or switching modes, so the hold time is representative of neither mode. */
  readonly unsettled: boolean;
  readonly canary: CanaryState;
  readonly obstacle: BackupObstacle | null;
}

/**
 * Active backups are too costly if, in `windows` of the last `of` windows with output, the hold time exceeds
 * `factor` times that of passive backups. `factorInWarmUp` applies until a trial starts to measure.
 */
const costly = { windows: 3, of: 5, factor: 1.25, factorInWarmUp: 5 } as const;
/**
 * A trial of active backups fails if the output rate falls below this share of the rate with passive backups.
 * Active backups may take CPU time from the primary.
 */
const rateKept = 0.9;
/**
 * A trial fails if its one active backup (the canary) is out of sync for more than this multiple of
 * `trialWindows`.
 */
const canaryPatience = 4;
/**
 * Limits on the guest's recent excess writes (`excessMiB`). No trial of active backups starts above
 * `toleratedMiB`. The count is capped at `rememberedMiB`, so that a burst of writes is soon forgotten.
 */
const writes = { toleratedMiB: 16, rememberedMiB: 64 } as const;
/** The weight of one window in the moving averages for passive backups. */
const smoothing = 1 / 8;

export class BackupModePolicy {
  private readonly setting: BackupSetting;
  private readonly options: BackupPolicyOptions;
  private chosen: BackupMode;
  /** The number of measurement windows with output since the mode was chosen. */
  private windows = 0;
  /** Output rates in frames per ms: the moving average with passive backups, and the mean during a trial. */
  private passiveRate = 0;
  private trialRate = 0;
  /** The number of windows in which a trial's one active backup was out of sync; null: not in that stage. */
  private canaryBehind: number | null = null;
  private obstacle: BackupObstacle | null = null;
  private window: CostSample | null = null;
  /** For each recent measurement window, whether active backups held output for too long. */
  private recent: readonly boolean[] = [];
  /** How much the guest has recently written in excess of `trialWriteMiBPerMs`. */
  private excessMiB = 0;
  private last: CostSample | null = null;
  private passiveMs: Milliseconds;
  private trialAfterMs: Milliseconds;

  constructor(setting: BackupSetting, options: BackupPolicyOptions) {
    this.setting = setting;
    this.options = options;
    this.chosen =
      setting === 'auto'
        ? { mode: options.initial, reason: 'initial' }
        : { mode: setting, reason: 'configured' };
    this.passiveMs = options.assumedMs;
    this.trialAfterMs = options.trialMinMs;
  }

  get current(): BackupMode {
    const isPassiveImpossible = this.obstacle !== null && this.setting !== 'active';
    return isPassiveImpossible ? { mode: 'active', reason: this.obstacle! } : this.chosen;
  }

  /** Whether a trial of active backups is in its first stage, in which only one (the canary) is active. */
  get triesCanary(): boolean {
    return this.canaryBehind !== null && this.obstacle === null;
  }

  /** Whether active backups have proved cheaper, under this primary or an earlier one. */
  get choseActive(): boolean {
    const { mode, reason } = this.chosen;
    return mode === 'active' && (reason === 'cheaper' || reason === 'inherited');
  }

  /**
   * Called when this replica becomes the primary. `before` is the mode that the previous primary had chosen;
   * null: no guest is running.
   */
  lead(before: BackupMode['mode'] | null): void {
    if (this.setting === 'auto' && before !== null) this.choose({ mode: before, reason: 'inherited' });
  }

  step(sample: CostSample): void {
    const { window } = this;
    this.obstacle = sample.obstacle;
    if (this.setting !== 'auto') return;
    this.countWrites(sample);
    if (this.triesCanary && ['needed', 'diverged'].includes(sample.canary)) this.revertToPassive();
    const skipped = sample.unsettled || sample.obstacle !== null;
    if (!skipped && window !== null && sample.now - window.now < this.options.windowMs) return;
    this.window = skipped ? null : sample;
    if (skipped || window === null || sample.frames === window.frames) return;
    const frames = sample.frames - window.frames;
    const [meanMs, rate] = [(sample.heldMs - window.heldMs) / frames, frames / (sample.now - window.now)];
    if (this.canaryBehind !== null && sample.canary === 'behind') {
      if (++this.canaryBehind > canaryPatience * this.options.trialWindows) this.revertToPassive();
      return;
    }
    this.windows++;
    if (this.chosen.mode === 'passive') this.judgePassive(meanMs, rate, sample.canary);
    else if (this.chosen.reason === 'trial') this.judgeTrial(meanMs, rate);
    else if (this.isCostly(meanMs, costly.factor)) this.revertToPassive();
  }

  private countWrites(sample: CostSample): void {
    const last = this.last ?? sample;
    // A typical service rewrites a few words of the same pages, which does not count as new data. So only the
    // bytes beyond half of the dirty pages' size are counted.
    const newBytes = sample.bytes - last.bytes - ((sample.pages - last.pages) * bounds.guestPageBytes) / 2;
    const written = sample.diskMiB - last.diskMiB + Math.max(newBytes, 0) / mebibyte;
    const more = written - (sample.now - last.now) * this.options.trialWriteMiBPerMs;
    this.excessMiB = Math.min(Math.max(this.excessMiB + more, 0), writes.rememberedMiB);
    this.last = sample;
  }

  private judgePassive(meanMs: Milliseconds, rate: number, canary: CanaryState): void {
    // Each sample is capped, so that one stall does not make active backups look cheap for a long time.
    this.passiveMs += smoothing * (Math.min(meanMs, 2 * this.passiveMs) - this.passiveMs);
    this.passiveRate += smoothing * (rate - this.passiveRate);
    const isDue = this.windows * this.options.windowMs >= this.trialAfterMs;
    const isLight = this.passiveRate < this.options.trialFramesPerMs;
    if (!isDue || isLight || this.excessMiB > writes.toleratedMiB || canary !== 'in-sync') return;
    this.choose({ mode: 'active', reason: 'trial' });
    this.canaryBehind = 0;
  }

  private judgeTrial(meanMs: Milliseconds, rate: number): void {
    const { trialWindows } = this.options;
    // While only one backup is active, output waits for both kinds of backup, so the hold time is no good
    // measure of active backups alone.
    const measures = this.windows > trialWindows && !this.triesCanary;
    if (this.isCostly(meanMs, measures ? costly.factor : costly.factorInWarmUp))
      return this.revertToPassive();
    if (measures) this.trialRate += rate / trialWindows;
    if (this.windows < 2 * trialWindows) return;
    if (measures && this.trialRate < rateKept * this.passiveRate) return this.revertToPassive();
    this.choose({ mode: 'active', reason: measures ? 'cheaper' : 'trial' });
  }

  private isCostly(meanMs: Milliseconds, factor: number): boolean {
    this.recent = [...this.recent.slice(1 - costly.of), meanMs > factor * this.passiveMs];
    return this.recent.filter(Boolean).length >= costly.windows;
  }

  private revertToPassive(): void {
    const { windowMs, trialMinMs, trialMaxMs } = this.options;
    const lasted = this.windows * windowMs >= trialMinMs;
    this.trialAfterMs = lasted ? trialMinMs : Math.min(2 * this.trialAfterMs, trialMaxMs);
    this.choose({ mode: 'passive', reason: 'cheaper' });
  }

  private choose(mode: BackupMode): void {
    this.chosen = mode;
    this.windows = 0;
    this.trialRate = 0;
    this.canaryBehind = null;
    this.window = null;
    this.recent = [];
  }
}

/**
 * Whether backups execute the log or receive checkpoints. The cost of either way is how long output is held.
 *
 * Most services are not deterministic, so backups begin passive. What active ones cost cannot be measured meanwhile: they
 * are tried, and less often after each trial that fails. Active backups that come to cost more are passive within a second.
 *
 * A trial begins with one backup, the canary, while f others stay passive. If its guest is slow or diverges, output leaves
 * without it, so clients wait for no resync.
 */
import type { Milliseconds } from '../consensus/types.js';
import type { BackupSetting } from '../lib/release-mode.js';
import { bounds } from '../lib/bounds.js';
import { mebibyte } from '../lib/disks.js';

export interface BackupPolicyOptions {
  readonly initial: 'active' | 'passive';
  /** Hold times are averaged over so long. */
  readonly windowMs: Milliseconds;
  /** What passive backups are taken to cost until that is measured. */
  readonly assumedMs: Milliseconds;
  /** A trial lets the backups' caches warm up for so many windows, and measures for as many. */
  readonly trialWindows: number;
  /** Time with output until active backups are tried. Doubles up to the second. */
  readonly trialMinMs: Milliseconds;
  readonly trialMaxMs: Milliseconds;
  /** A resync of an active backup reads all that was written since the last. So no trial begins above this rate, or soon after. */
  readonly trialWriteMiBPerMs: number;
  /** Nor below this output rate: a guest on every host would cost more than the few checkpoints. */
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

export type BackupObstacle =
  /** The QEMU in use takes no checkpoints. */
  | 'unsupported'
  /** A member runs a release without passive backups. */
  | 'older-member';

/** `initial`: nothing is measured yet. `inherited`: the previous primary had chosen so. */
type CommonReason = 'configured' | 'cheaper' | 'initial' | 'inherited';

export type BackupMode =
  | { readonly mode: 'active'; readonly reason: CommonReason | 'trial' | BackupObstacle }
  | { readonly mode: 'passive'; readonly reason: CommonReason };

/** `needed`: fewer than f other backups are passive and in sync. */
export type CanaryState = 'needed' | 'in-sync' | 'behind' | 'diverged';

export interface CostSample {
  readonly now: Milliseconds;
  /** Running totals: frames that have left, and how long they were held. */
  readonly frames: number;
  readonly heldMs: Milliseconds;
  /** Running total of the disk extents that the guest has written, in MiB. */
  readonly diskMiB: number;
  /** Running totals of the checkpoint stream: its dirty pages, and what it has sent for them. */
  readonly pages: number;
  readonly bytes: number;
  /** Backups are joining or changing their kind, so the hold time says nothing of either. */
  readonly unsettled: boolean;
  readonly canary: CanaryState;
  readonly obstacle: BackupObstacle | null;
}

/** Active backups are given up when so many of the last windows with output cost so much more. */
const costly = { windows: 3, of: 5, factor: 1.25, factorInWarmUp: 5 } as const;
/** A trial fails below this share of the output rate: active backups may take CPU time from the primary. */
const rateKept = 0.9;
/** The canary may be out of sync for so many times `trialWindows`. */
const canaryPatience = 4;
/** Of what is written beyond `trialWriteMiBPerMs`. */
const writes = { toleratedMiB: 16, rememberedMiB: 64 } as const;
/** The weight of one window in the cost of passive backups. */
const smoothing = 1 / 8;

export class BackupModePolicy {
  private readonly setting: BackupSetting;
  private readonly options: BackupPolicyOptions;
  private chosen: BackupMode;
  /** With output, since the mode was chosen. */
  private windows = 0;
  /** Frames per ms: smoothed while backups were passive, and the mean of a trial. */
  private passiveRate = 0;
  private trialRate = 0;
  /** The windows in which it was out of sync; null: no trial is at that stage. */
  private canaryBehind: number | null = null;
  private obstacle: BackupObstacle | null = null;
  private window: CostSample | null = null;
  /** Whether each of the last windows was costly. */
  private recent: readonly boolean[] = [];
  /** What the guest has written beyond `trialWriteMiBPerMs`. */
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
    const barred = this.obstacle !== null && this.setting !== 'active';
    return barred ? { mode: 'active', reason: this.obstacle! } : this.chosen;
  }

  /** Of the backups, only the canary is to be active. */
  get triesCanary(): boolean {
    return this.canaryBehind !== null && this.obstacle === null;
  }

  /** Active backups have proved cheaper, here or under an earlier primary. */
  get choseActive(): boolean {
    const { mode, reason } = this.chosen;
    return mode === 'active' && (reason === 'cheaper' || reason === 'inherited');
  }

  /** This replica has become the primary. `before`: what the previous one had chosen; null: no guest runs. */
  lead(before: BackupMode['mode'] | null): void {
    if (this.setting === 'auto' && before !== null) this.choose({ mode: before, reason: 'inherited' });
  }

  step(sample: CostSample): void {
    const { window } = this;
    this.obstacle = sample.obstacle;
    if (this.setting !== 'auto') return;
    this.countWrites(sample);
    if (this.triesCanary && ['needed', 'diverged'].includes(sample.canary)) this.giveUpActive();
    const skipped = sample.unsettled || sample.obstacle !== null;
    if (!skipped && window !== null && sample.now - window.now < this.options.windowMs) return;
    this.window = skipped ? null : sample;
    if (skipped || window === null || sample.frames === window.frames) return;
    const frames = sample.frames - window.frames;
    const [meanMs, rate] = [(sample.heldMs - window.heldMs) / frames, frames / (sample.now - window.now)];
    if (this.canaryBehind !== null && sample.canary === 'behind') {
      if (++this.canaryBehind > canaryPatience * this.options.trialWindows) this.giveUpActive();
      return;
    }
    this.windows++;
    if (this.chosen.mode === 'passive') this.judgePassive(meanMs, rate, sample.canary);
    else if (this.chosen.reason === 'trial') this.judgeTrial(meanMs, rate);
    else if (this.isCostly(meanMs, costly.factor)) this.giveUpActive();
  }

  private countWrites(sample: CostSample): void {
    const last = this.last ?? sample;
    // A service rewrites a few words of the same pages. Memory counts as far as more than half of its pages' bytes are new.
    const newBytes = sample.bytes - last.bytes - ((sample.pages - last.pages) * bounds.guestPageBytes) / 2;
    const written = sample.diskMiB - last.diskMiB + Math.max(newBytes, 0) / mebibyte;
    const more = written - (sample.now - last.now) * this.options.trialWriteMiBPerMs;
    this.excessMiB = Math.min(Math.max(this.excessMiB + more, 0), writes.rememberedMiB);
    this.last = sample;
  }

  private judgePassive(meanMs: Milliseconds, rate: number, canary: CanaryState): void {
    // One stall must not make active backups look cheap for good.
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
    // Beside the canary, output pays for both kinds of backup, so its cost says little about active ones.
    const measures = this.windows > trialWindows && !this.triesCanary;
    if (this.isCostly(meanMs, measures ? costly.factor : costly.factorInWarmUp)) return this.giveUpActive();
    if (measures) this.trialRate += rate / trialWindows;
    if (this.windows < 2 * trialWindows) return;
    if (measures && this.trialRate < rateKept * this.passiveRate) return this.giveUpActive();
    this.choose({ mode: 'active', reason: measures ? 'cheaper' : 'trial' });
  }

  private isCostly(meanMs: Milliseconds, factor: number): boolean {
    this.recent = [...this.recent.slice(1 - costly.of), meanMs > factor * this.passiveMs];
    return this.recent.filter(Boolean).length >= costly.windows;
  }

  private giveUpActive(): void {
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

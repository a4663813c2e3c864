/**
 * Watches the kernel's reports on hardware and network: its log, trace events in a private instance, and link
 * changes. Where the kernel offers only counters, they are polled.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { cpuAndMemory, fromLog, fromTrace } from '../../guard/kernel-events.js';
import type { Observation } from '../../guard/types.js';
import { bounds } from '../../lib/bounds.js';
import { Budget } from '../../lib/budget.js';
import { messageOf } from '../../lib/errors.js';
import type { SideJob } from '../../lib/side-job.js';
import { monotonicMs } from '../../lib/time.js';
import type { NativeAddon, NativeHostWatcher } from '../addon/native.js';

export interface HostWatchOptions {
  readonly native: Pick<NativeAddon, 'HostWatcher'>;
  /** The name of the trace instance, unique to this watcher. */
  readonly name: string;
  readonly hardware: boolean;
  readonly links: readonly string[];
  /** The kernel's names of the devices that the VM depends on now. */
  devices(): ReadonlySet<string>;
  observed(observation: Observation): void;
  /** What cannot be watched, and why. */
  missing(what: string): void;
}

const tracing = '/sys/kernel/tracing';
const events = ['mce/mce_record', 'ras/mc_event', 'ras/aer_event', 'ras/memory_failure_event'];
const kernelLog = '/dev/kmsg';

export class HostWatch {
  private readonly options: HostWatchOptions;
  private readonly watchers = new Set<NativeHostWatcher>();
  /** The timer that last reopened, or will reopen, each source that has flooded. */
  private readonly pauses = new Map<string, NodeJS.Timeout>();
  private readonly instance: string;
  private readonly job: SideJob;
  /** When an observation of each kind was last passed on. */
  private readonly passedAt = new Map<string, number>();
  private counters: ReadonlyMap<string, number> = new Map();
  /** The last two scans: a failed device may leave sysfs before its error is read. */
  private devices: readonly ReadonlySet<string>[] = [];

  constructor(job: SideJob, options: HostWatchOptions) {
    this.job = job;
    this.options = options;
    this.instance = join(tracing, 'instances', options.name);
  }

  start(): void {
    const { job, options } = this;
    job.defer(() => this.close());
    if (options.links.length > 0) this.watch('links', { log: '', trace: '', links: true });
    if (!options.hardware) return;
    this.watch('kernel log', { log: kernelLog, trace: '', links: false });
    this.watchTrace();
    this.counters = readCounters();
    this.devices = [options.devices()];
    job.every(bounds.countersMs, () => {
      try {
        this.devices = [...this.devices.slice(-1), options.devices()];
        this.compareCounters();
      } catch (error) {
        options.missing(`counters: ${messageOf(error)}`);
      }
    });
  }

  /** The addon queues messages without a limit, so a source that exceeds its budget is closed for a while. */
  private watch(
    what: string,
    sources: { log: string; trace: string; links: boolean },
    messages = new Budget(bounds.kernelMessages),
  ): void {
    try {
      const watcher = new this.options.native.HostWatcher(sources, (source, text) => {
        if (!this.watchers.has(watcher)) return;
        this.job.run(() => {
          this.heard(source, text);
          messages.spend(1);
          if (messages.waitMs > 0) this.pause(what, watcher, () => this.watch(what, sources, messages));
        });
      });
      this.watchers.add(watcher);
    } catch (error) {
      this.options.missing(`${what}: ${messageOf(error)}`);
    }
  }

  private pause(what: string, watcher: NativeHostWatcher, reopen: () => void): void {
    this.watchers.delete(watcher);
    watcher.close();
    if (!this.pauses.has(what)) this.options.missing(`${what}: too many messages; some are skipped`);
    this.pauses.set(what, setTimeout(reopen, bounds.kernelFloodPauseMs));
  }

  private watchTrace(): void {
    try {
      mountTracing();
      // Not with its parents: where the kernel makes none, Node tries for ever.
      if (!existsSync(dirname(this.instance))) throw new Error(`${tracing} is not mounted`);
      if (!existsSync(this.instance)) mkdirSync(this.instance);
      const there = events.filter((event) => existsSync(join(this.instance, 'events', event)));
      if (there.length === 0) throw new Error('the kernel has no events of hardware errors');
      for (const event of there) writeFileSync(join(this.instance, 'events', event, 'enable'), '1');
    } catch (error) {
      this.removeInstance();
      return this.options.missing(`kernel trace: ${messageOf(error)}`);
    }
    this.watch('kernel trace', { log: '', trace: join(this.instance, 'trace_pipe'), links: false });
  }

  private heard(source: string, text: string): void {
    if (source === 'links') return this.heardLink(text);
    const dependsOn = (device: string): boolean => this.devices.some((names) => names.has(device));
    const observation = source === 'log' ? fromLog(text, dependsOn) : fromTrace(text, dependsOn);
    if (observation !== null) this.pass(observation);
  }

  /** A storm of errors is thinned out, but hides no error of another kind. */
  private pass(observation: Observation): void {
    const kind = `${observation.source} ${observation.severity} ${observation.advisory === true}`;
    const now = monotonicMs();
    const isRepeat = now < (this.passedAt.get(kind) ?? -Infinity) + bounds.kernelStormGapMs;
    if (isRepeat && this.job.isOverBudget) return;
    this.passedAt.set(kind, now);
    this.options.observed(observation);
  }

  private heardLink(text: string): void {
    const [name = '', state] = text.split(' ');
    if (state !== 'down' || !this.options.links.includes(name)) return;
    const detail = `${name} has no link`;
    this.pass({ source: 'link', scope: 'host', severity: 'recoverable', detail });
  }

  private compareCounters(): void {
    const now = readCounters();
    for (const [path, count] of now) {
      const more = count - (this.counters.get(path) ?? count);
      if (more <= 0) continue;
      const severity = path.endsWith('ce_count') ? 'corrected' : 'recoverable';
      const detail = `${more} more errors in ${path}`;
      const errors = { part: cpuAndMemory, channel: 'counters', count: more };
      this.options.observed({ source: 'counters', scope: 'host', severity, detail, errors });
    }
    this.counters = now;
  }

  private close(): void {
    for (const timer of this.pauses.values()) clearTimeout(timer);
    for (const watcher of this.watchers) watcher.close();
    this.watchers.clear();
    this.removeInstance();
  }

  private removeInstance(): void {
    try {
      rmdirSync(this.instance);
    } catch {
      // It never existed, or another process still reads it.
    }
  }
}

/** systemd mounts it; a process in a network namespace has a /sys of its own, without it. */
function mountTracing(): void {
  if (!existsSync(join(tracing, 'instances')) && existsSync(tracing))
    execFileSync('mount', ['-t', 'tracefs', 'tracefs', tracing], { stdio: 'ignore' });
}

/** Of the memory controllers, by path. */
function readCounters(): Map<string, number> {
  const memory = '/sys/devices/system/edac/mc';
  const counters = new Map<string, number>();
  if (!existsSync(memory)) return counters;
  for (const controller of readdirSync(memory).filter((name) => /^mc\d+$/.test(name)))
    for (const kind of ['ce_count', 'ue_count']) {
      const path = join(memory, controller, kind);
      if (existsSync(path)) counters.set(path, Number(readFileSync(path, 'utf8')));
    }
  return counters;
}

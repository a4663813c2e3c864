/** Runs guard.notify for events, a few programs at a time. */
import type { EventRecord } from '../../api/admin/events.js';
import { bounds } from '../../lib/bounds.js';
import { runProgram } from '../../lib/job-program.js';
import { oneLine } from '../../lib/one-line.js';
import { SideJob, type Warn } from '../../lib/side-job.js';
import { monotonicMs } from '../../lib/time.js';
import { FlapFilter, type Notification } from './flap-filter.js';

export class Notifier {
  private readonly command: readonly string[];
  private readonly warn: Warn;
  private readonly job: SideJob;
  private readonly filter = new FlapFilter();
  private readonly follows: () => boolean;
  private readonly waiting: Notification[] = [];
  private timer: NodeJS.Timeout | undefined;
  private running = 0;
  private dropped = 0;

  /** `command` is empty if there is no program. `follows`: another member is the primary. */
  constructor(command: readonly string[], warn: Warn, follows: () => boolean) {
    this.follows = follows;
    this.command = command;
    this.warn = warn;
    this.job = new SideJob('guard.notify', warn, bounds.operatorJobTime);
    this.job.start(() => this.drain());
  }

  notify(event: EventRecord): void {
    if (this.command.length === 0 || event.decision === 'note') return;
    this.tick();
    for (const one of this.filter.take(event, monotonicMs())) this.enqueue(one);
    this.timer ??= setInterval(() => this.job.run(() => this.tick()), bounds.notifyTickMs).unref();
  }

  /** The timer ends when nothing is held, so that it does not outlast a run of the replica for long. */
  private tick(): void {
    if (this.follows()) this.filter.forgetProtection();
    for (const summary of this.filter.tick(monotonicMs())) this.enqueue(summary);
    if (!this.filter.isIdle) return;
    clearInterval(this.timer);
    this.timer = undefined;
  }

  /** If too many wait the oldest is dropped, since the newest describes the present. */
  private enqueue(event: Notification): void {
    if (this.waiting.push(event) > bounds.notifyWaitingMax) {
      this.waiting.shift();
      this.dropped++;
    }
    this.job.run(() => this.drain());
  }

  private async drain(): Promise<void> {
    if (this.running >= bounds.notifyRunningMax) return;
    this.running++;
    try {
      while (this.waiting.length > 0 && this.job.isUp) {
        await this.job.turn();
        const event = this.waiting.shift();
        if (event !== undefined) await this.job.charge(() => this.deliver(event));
      }
    } finally {
      this.running--;
    }
  }

  private async deliver(event: Notification): Promise<void> {
    if (this.dropped > 0)
      this.warn(`guard.notify: ${this.dropped} events were dropped: too many were waiting`);
    this.dropped = 0;
    const env = {
      ...process.env,
      FALCON_NODE: event.node,
      FALCON_DECISION: event.decision,
      FALCON_SOURCE: oneLine(event.source),
      FALCON_SCOPE: event.scope,
      FALCON_SEVERITY: event.severity,
      FALCON_DETAIL: oneLine(event.detail),
      FALCON_REASON: oneLine(event.reason),
      FALCON_COUNT: String(event.count),
    };
    const failure = await runProgram(this.job, this.command, { env, limitMs: bounds.guardNotifyMs });
    if (failure !== null) this.warn(`guard.notify: ${failure.detail}`);
  }
}

/** Runs guard.notify for events, a few programs at a time. */
import type { EventRecord } from '../../api/admin/events.js';
import { bounds } from '../../lib/bounds.js';
import { runProgram } from '../../lib/job-program.js';
import { oneLine } from '../../lib/one-line.js';
import { SideJob } from '../../lib/side-job.js';
import type { Warn } from '../../lib/side-job.js';

export class Notifier {
  private readonly command: readonly string[];
  private readonly warn: Warn;
  private readonly job: SideJob;
  private readonly waiting: EventRecord[] = [];
  private running = 0;
  private dropped = 0;

  /** `command` is empty if there is no program. */
  constructor(command: readonly string[], warn: Warn) {
    this.command = command;
    this.warn = warn;
    this.job = new SideJob('guard.notify', warn, bounds.operatorJobTime);
    this.job.start(() => this.drain());
  }

  /** If too many wait the oldest is dropped, since the newest describes the present. */
  notify(event: EventRecord): void {
    if (this.command.length === 0 || event.decision === 'note') return;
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

  private async deliver(event: EventRecord): Promise<void> {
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
    };
    const failure = await runProgram(this.job, this.command, { env, limitMs: bounds.guardNotifyMs });
    if (failure !== null) this.warn(`guard.notify: ${failure.detail}`);
  }
}

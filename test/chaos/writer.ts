/** One long-lived connection that writes until it is closed or breaks. It never reconnects. */
import { messageOf } from '../../src/lib/errors.js';
import { monotonicMs, sleep } from '../../src/lib/time.js';
import { seconds } from '../../cluster/demo/stage.js';
import type { Session } from './programs.js';
import type { RunState } from './run-state.js';
import { idsIn, type Workload } from './workloads.js';

const notableStallMs = 3000;

export class Writer {
  /** When the newest acknowledged write was sent. */
  provenAtMs = -Infinity;
  /** It sends nothing new, and keeps its connection. */
  paused = false;
  private readonly session: Session;
  private readonly done: Promise<void>;
  private closed = false;

  constructor(name: string, session: Session, workload: Workload, run: RunState) {
    this.session = session;
    this.done = this.keepWriting(name, workload, run).catch((error: unknown) => {
      if (this.closed) return;
      run.record(`    ${name}: ${messageOf(error).split('\n')[0]}`);
      run.checker.connectionBroke(name, messageOf(error));
    });
  }

  async close(): Promise<void> {
    this.closed = true;
    await this.session.close();
    await this.done;
  }

  private async keepWriting(name: string, workload: Workload, run: RunState): Promise<void> {
    while (!this.closed) {
      const sentMs = monotonicMs();
      const id = await this.session.request(workload.write);
      if (!idsIn(id, workload.kind).has(id)) throw new Error(`unexpected response ${JSON.stringify(id)}`);
      const nowMs = monotonicMs();
      run.checker.acknowledged(workload.kind, id, sentMs, nowMs);
      if (nowMs - sentMs >= notableStallMs) run.record(`    ${name} waited ${seconds(nowMs - sentMs)} s`);
      this.provenAtMs = sentMs;
      do await sleep(workload.pauseMs);
      while (this.paused && !this.closed);
    }
  }
}

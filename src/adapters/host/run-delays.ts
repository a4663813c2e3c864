/** How long threads wait for a CPU, from schedstat and stat in proc(5). Reading these waits for no storage. */
import { readFileSync } from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { namesIn, orNull } from '../../lib/optional-file.js';
import type { Scheduler, Starvation } from '../../ports/scheduler.js';

interface ThreadTimes {
  readonly ranMs: number;
  readonly waitedMs: number;
  readonly runnable: boolean;
}

type Threads = ReadonlyMap<string, ThreadTimes>;

const nsPerMs = 1e6;

export class RunDelays implements Scheduler {
  private readonly qemuPid: () => number | null;
  private readonly proc: string;
  private last: { readonly at: number; readonly daemon: Threads; readonly qemu: Threads } | null = null;

  constructor(qemuPid: () => number | null, proc = '/proc') {
    this.qemuPid = qemuPid;
    this.proc = proc;
  }

  starvation(now: number): Starvation {
    const before = this.last;
    const [daemon, qemu] = [this.threadsOf('self'), this.threadsOf(this.qemuPid())];
    this.last = { at: now, daemon, qemu };
    if (before === null || now <= before.at) return { daemon: 0, qemu: 0 };
    return {
      daemon: worstShare(before.daemon, daemon, now - before.at),
      qemu: worstShare(before.qemu, qemu, now - before.at),
    };
  }

  private threadsOf(pid: number | 'self' | null): Threads {
    const threads = new Map<string, ThreadTimes>();
    if (pid === null) return threads;
    const tasks = `${this.proc}/${pid}/task`;
    for (const id of namesIn(tasks)) {
      const times = orNull(() => timesOf(`${tasks}/${id}`));
      if (times !== null) threads.set(id, times);
    }
    return threads;
  }
}

/** null: the kernel keeps no such times. */
function timesOf(task: string): ThreadTimes | null {
  const [ranNs = 0, waitedNs = 0] = readFileSync(`${task}/schedstat`, 'utf8').split(' ').map(Number);
  if (!(ranNs > 0 && waitedNs >= 0)) return null;
  const stat = readFileSync(`${task}/stat`, 'utf8');
  const runnable = stat[stat.lastIndexOf(')') + 2] === 'R';
  return { ranMs: ranNs / nsPerMs, waitedMs: waitedNs / nsPerMs, runnable };
}

function worstShare(before: Threads, after: Threads, elapsedMs: number): number {
  const waits = [...after].map(([id, times]) => starvedMs(before.get(id), times, elapsedMs));
  return Math.max(0, ...waits) / elapsedMs;
}

function starvedMs(before: ThreadTimes | undefined, after: ThreadTimes, elapsedMs: number): number {
  if (before === undefined) return 0;
  const ranMs = after.ranMs - before.ranMs;
  // The kernel counts a wait only when it ends.
  if (ranMs === 0) return before.runnable && after.runnable ? elapsedMs : 0;
  const waitedMs = Math.min(after.waitedMs - before.waitedMs, elapsedMs - ranMs);
  return waitedMs >= bounds.starvedWaitsPerRun * ranMs ? waitedMs : 0;
}

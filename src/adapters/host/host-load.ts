/** How busy the host's CPUs are with everything but some processes, from the tick counters of proc(5). */
import { readFile } from 'node:fs/promises';

interface Ticks {
  readonly all: number;
  readonly idle: number;
  readonly own: number;
  readonly pids: string;
}

export class HostLoad {
  private readonly proc: string;
  private last: Ticks | null = null;

  constructor(proc = '/proc') {
    this.proc = proc;
  }

  /** In percent, since the previous call. null: that was for other processes, or a counter cannot be read. */
  async measure(except: readonly number[]): Promise<number | null> {
    const before = this.last;
    const now = await this.read(except).catch(() => null);
    this.last = now;
    if (now === null || before?.pids !== now.pids || !(now.all > before.all)) return null;
    const all = now.all - before.all;
    const others = all - (now.idle - before.idle) - (now.own - before.own);
    return Number.isNaN(others) ? null : Math.min(100, Math.max(0, Math.round((100 * others) / all)));
  }

  private async read(pids: readonly number[]): Promise<Ticks> {
    const [host = '', ...processes] = await Promise.all(
      ['stat', ...pids.map((pid) => `${pid}/stat`)].map((file) => readFile(`${this.proc}/${file}`, 'utf8')),
    );
    // user, nice, system, idle, iowait, irq, softirq, steal. Guest time follows, and is part of the first two.
    const times = host.split(/\s+/, 9).slice(1).map(Number);
    // utime and stime, counted from the end of the command's name, which may hold any character.
    const own = processes.flatMap((text) =>
      text
        .slice(text.lastIndexOf(')') + 2)
        .split(' ')
        .slice(11, 13)
        .map(Number),
    );
    return { all: sum(times), idle: sum(times.slice(3, 5)), own: sum(own), pids: pids.join() };
  }
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

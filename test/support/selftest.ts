/** Runs `falcon selftest --json` in a process group of its own, as a shell does, and follows its progress. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import type { Test } from 'tap';

import { keepTail } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { sleep } from '../../src/lib/time.js';
import type { SelftestReport } from '../../src/operations/selftest/report.js';
import { temporaryDirectory } from './directory.js';

export const selftestCommand = [process.execPath, join(repositoryRoot, 'dist/src/cli/main.js'), 'selftest'];

export function settingsOption(t: Test, settings: object): string[] {
  const path = join(temporaryDirectory(t), 'settings.json');
  writeFileSync(path, JSON.stringify(settings));
  return ['--settings', path];
}

/** The details of the checks that have not passed, by name. */
export function failuresOf({ checks }: SelftestReport): Record<string, string> {
  return Object.fromEntries(
    checks.filter(({ result }) => result !== 'pass').map(({ name, detail }) => [name, detail]),
  );
}

export class SelftestRun {
  readonly status: Promise<unknown>;
  readonly said: () => string;
  private readonly pid: number;
  private ended = false;
  private out = '';

  constructor(t: Test, [program, ...args]: readonly string[], env: NodeJS.ProcessEnv = {}) {
    const child = spawn(program!, [...args, '--json'], { env: { ...process.env, ...env }, detached: true });
    this.pid = child.pid!;
    this.said = keepTail(child.stderr);
    child.stdout.setEncoding('utf8').on('data', (text: string) => (this.out += text));
    this.status = once(child, 'close').then(([code]: unknown[]) => {
      this.ended = true;
      return code;
    });
    t.teardown(async () => {
      child.kill();
      await this.status;
    });
  }

  /** The name of the replicated test VM. */
  get cluster(): string {
    return /^starting (\S+)/m.exec(this.said())![1]!;
  }

  async reaches(step: string): Promise<void> {
    for (; !this.said().includes(step); await sleep(20))
      if (this.ended) throw new Error(`it ended before "${step}": ${this.said()}${this.out}`);
  }

  signal(name: NodeJS.Signals): void {
    process.kill(-this.pid, name);
  }

  async report(): Promise<SelftestReport> {
    await this.status;
    if (this.out === '') throw new Error(`it printed no report: ${this.said()}`);
    return JSON.parse(this.out) as SelftestReport;
  }
}

/** The result of a chaos run, and the files that help to explain it. */
import { cpSync, mkdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import type { StatusRow } from '../../src/api/admin/status.js';
import { seconds } from '../../cluster/demo/stage.js';
import type { Checker } from './checker.js';
import type { Options } from './options.js';

export interface Report extends Readonly<Checker['counts']> {
  readonly ok: boolean;
  readonly vm: string;
  readonly backups: Options['backups'];
  readonly seed: number;
  readonly durationMs: number;
  readonly rows: number;
  readonly files: number;
  readonly commands: Readonly<Record<string, number>>;
  readonly longestWaitMs: Readonly<Record<string, number>>;
  readonly violations: readonly string[];
}

export function reportOf(checker: Checker, options: Options, durationMs: number): Report {
  return {
    ok: checker.violations.length === 0,
    vm: options.guest.name,
    backups: options.backups,
    seed: options.seed,
    durationMs,
    rows: checker.writeCount('row'),
    files: checker.writeCount('file'),
    ...checker.counts,
    commands: checker.commands,
    longestWaitMs: checker.longestWaitMs,
    violations: checker.violations,
  };
}

export function reportLines(report: Report): string[] {
  const commands = Object.entries(report.commands).map(([name, count]) => `${name} (${count})`);
  return [
    `run                  VM=${report.vm} BACKUPS=${report.backups} SEED=${report.seed}, ${seconds(report.durationMs)} s`,
    `acknowledged writes  ${report.rows} rows, ${report.files} files`,
    `lost writes          ${report.lostWrites}`,
    `broken connections   ${report.brokenConnections}`,
    `host deaths          ${report.hostDeaths}, ${report.primaryDeaths} of the primary`,
    `  by kind of backup  ${report.deathsWithPassive} with passive, ${report.deathsWithActive} with active backups`,
    `  during a command   ${report.commandsUnderDeath}; ${report.commandsFailedUnderDeath} of those commands failed`,
    `host reboots         ${report.hostReboots}, ${report.primaryReboots} of the primary`,
    `failed starts        ${report.failedStarts}`,
    `shared causes        ${report.sharedCauses}`,
    `guest reboots        ${report.reboots} ordered; the boot id was checked ${report.bootIdChecks} times`,
    `waiting clients      woken ${report.wakeUps} times`,
    `commands             ${commands.sort().join(', ')}`,
    `longest stall        ${seconds(report.longestStallMs)} s, reboots excluded`,
    ...Object.entries(report.longestWaitMs)
      .map(([kind, waitMs]) => `  ${kind.padEnd(30)} ${seconds(waitMs)} s`)
      .sort(),
    `primary alone        ${seconds(report.aloneMs)} s in the in-sync set without a failure`,
    ...report.violations.map((violation) => `VIOLATION            ${violation}`),
    `result               ${report.ok ? 'ok' : 'FAILED'}`,
  ];
}

/** Copies logs, journals and JSON state; no disk images and no secret. */
export function keepLogs(
  from: string,
  to: string,
  timeline: readonly string[],
  statuses: readonly StatusRow[],
): void {
  mkdirSync(to, { recursive: true });
  writeFileSync(join(to, 'timeline.txt'), `${timeline.join('\n')}\n`);
  writeFileSync(join(to, 'status.json'), JSON.stringify(statuses, null, 2));
  const filter = (path: string): boolean =>
    /\.(log(\.\d+)?|jsonl?)$/.test(path) || statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
  cpSync(from, to, { recursive: true, filter });
}

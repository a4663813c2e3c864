/**
 * cluster/build/run-tests [--resume DIRECTORY] [NAME...] runs the compiled tests, $JOBS files at once, and prints their total.
 * NAME is a folder of test/ (unit, long/disks), or one file (sim/drills). Without one it runs all but the deployment, long and tidy
 * tests, and skips those below the daemon that have passed with the same inputs.
 * --resume keeps the results in DIRECTORY, and does not run a file again that has passed there.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir, totalmem } from 'node:os';
import { join, resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { parseArgs } from 'node:util';

import { asFalconError, FalconError, formatError } from '../../src/lib/errors.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { groupsOf } from './groups.js';
import { Progress } from './progress.js';
import { runAll } from './schedule.js';
import { type Result, resultsOf, totalLine } from './totals.js';

const suffix = '.test.js';
const belowDaemon = /^(qemu\/|kvm\/|softroce\/|e2e\/guest-image|e2e\/hosts-net)/;
const jobBytes = 2 * 2 ** 30;

function select(wanted: readonly string[]): string[] {
  const all = readdirSync(join(repositoryRoot, 'dist/test'), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith(suffix))
    .map((path) => path.slice(0, -suffix.length));
  if (wanted.length === 0) return all.filter((name) => !/^(deployment|long|tidy)\//.test(name));
  const names = wanted.flatMap((one) => {
    const found = all.filter((name) => `${name}/`.startsWith(join(one, '/')));
    if (found.length === 0) throw new FalconError('USAGE', `no tests in test/${one}`);
    return found;
  });
  return [...new Set(names)];
}

function jobCount(): number {
  const given = process.env['JOBS'] ?? '';
  if (given === '') return Math.min(availableParallelism(), Math.ceil(totalmem() / jobBytes));
  if (!/^[1-9]\d*$/.test(given))
    throw new FalconError('USAGE', `JOBS must be a positive number, not ${given}`);
  return Number(given);
}

async function runFile(
  name: string,
  files: readonly string[],
  options: readonly string[],
  directory: string,
  niceness: number,
): Promise<{ report: string; results: Result[] }> {
  const command = ['cluster/build/run-test', ...options, `dist/test/${name}${suffix}`, directory];
  if (files.length > 1) command.push(...files);
  const child = spawn('nice', ['-n', String(niceness), ...command], {
    cwd: repositoryRoot,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const [report] = await Promise.all([text(child.stdout), once(child, 'close')]);
  const tap = join(directory, `${name.replaceAll('/', '-')}.tap`);
  const results = existsSync(tap) ? resultsOf(readFileSync(tap, 'utf8')) : [];
  if (child.exitCode !== 0 && !results.includes('failed')) results.push('failed');
  return { report, results };
}

async function main(): Promise<number> {
  const { values, positionals } = parseArgs({
    options: { resume: { type: 'string' } },
    allowPositionals: true,
  });
  const [groups, jobs] = [groupsOf(select(positionals)), jobCount()];
  const names = [...groups.keys()];
  const directory = resolve(values.resume ?? mkdtempSync(join(tmpdir(), 'falcon-results-')));
  mkdirSync(directory, { recursive: true });
  const optionsOf = (name: string): string[] => {
    if (values.resume !== undefined) return ['--resume'];
    return positionals.length === 0 && belowDaemon.test(name) ? ['--if-changed'] : [];
  };

  // The terminal signals the running files too, and they clean up.
  const interrupt = new AbortController();
  process.once('SIGINT', () => interrupt.abort());
  const progress = new Progress(names.length);
  const all = new Map<string, Result[]>();
  await runAll(names, jobs, interrupt.signal, async (name, niceness) => {
    progress.started(name);
    const { report, results } = await runFile(name, groups.get(name)!, optionsOf(name), directory, niceness);
    all.set(name, results);
    progress.ended(name, report);
  });

  const failed = names.filter((name) => all.get(name)?.includes('failed'));
  if (failed.length > 0) console.log(`failed: ${failed.join(' ')}\nlogs: ${directory}`);
  else if (values.resume === undefined) rmSync(directory, { recursive: true });
  console.log(`${all.size} of ${names.length} files and groups ran in ${Math.round(process.uptime())} s`);
  console.log(totalLine([...all.values()].flat()));
  return failed.length > 0 || all.size < names.length ? 1 : 0;
}

try {
  process.exitCode = await main();
} catch (error) {
  console.error(formatError(error));
  process.exitCode = asFalconError(error).exit;
}

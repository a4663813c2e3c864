/** The command lines of each service's standard load generator. */
import { mkdtempSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { type Argv, execute, outputOf } from '../../test/chaos/programs.js';
import { address, limits } from './constants.js';
import * as parse from './parsers.js';

/** Where clients run, and may leave files. */
export interface ClientSite {
  readonly netns: string;
  readonly scratch: string;
  /** How long a load may outlast its time before it counts as hung. The default is that of other commands. */
  readonly graceMs?: number;
}

export interface ToolResult extends parse.Throughput {
  /** May send more requests, so it is called after the counters are read. */
  readonly latency: () => parse.Latency | Promise<parse.Latency>;
}

export type Tool = (site: ClientSite, seconds: number) => Promise<ToolResult>;

export function inNamespace({ netns }: ClientSite, argv: readonly string[]): Argv {
  return ['ip', 'netns', 'exec', netns, ...argv];
}

function limitMs({ graceMs = limits.commandMs }: ClientSite, seconds: number): number {
  return seconds * 1000 + graceMs;
}

function run(site: ClientSite, argv: readonly string[], seconds = 0): Promise<string> {
  return outputOf(inNamespace(site, argv), limitMs(site, seconds));
}

const timedOut = 124;
const redisLatencyRequestsMin = 16;

/** redis-benchmark has no time limit, and prints percentiles only if it finishes: those take a second, counted run. */
export function redisBenchmark(options: string): Tool {
  const program = ['redis-benchmark', '-h', address, '-r', '100000'];
  const load = options.split(' ');
  return async (site, seconds) => {
    const timed = ['timeout', '--foreground', `${seconds}`, ...program, '-q', '-n', '999999999', ...load];
    const { status, stdout, stderr } = await execute(inNamespace(site, timed), limitMs(site, seconds));
    if (status !== timedOut) throw new Error(`redis-benchmark exited with ${status}: ${stderr.trim()}`);
    const throughput = parse.redisThroughput(stdout, seconds);
    const count = Math.max(redisLatencyRequestsMin, Math.round(throughput.requests / 6));
    const counted = [...program, '--csv', '-n', `${count}`, ...load];
    return { ...throughput, latency: async () => parse.redisLatency(await run(site, counted, seconds)) };
  };
}

export function wrk(...options: string[]): Tool {
  return async (site, seconds) => {
    const report = await run(
      site,
      ['wrk', '-t1', `-d${seconds}`, '--timeout', '5', '--latency', ...options],
      seconds,
    );
    return { ...parse.wrkThroughput(report), latency: () => parse.wrkLatency(report) };
  };
}

export function memcaslap(connections: number): Tool {
  return async (site, seconds) => {
    const program = ['memcaslap', '-s', `${address}:11211`, '-T', '1', '-c', `${connections}`];
    const report = await run(site, [...program, '-t', `${seconds}s`, '-S', `${seconds}s`], seconds);
    return { ...parse.memcaslapThroughput(report), latency: () => parse.memcaslapLatency(report) };
  };
}

const pgbenchProgram = ['pgbench', '-h', address, '-p', '5432', '-U', 'postgres'];

export async function preparePgbench(site: ClientSite): Promise<void> {
  await run(site, [...pgbenchProgram, '-i', '-q', 'postgres']);
}

export function pgbench(clients: number): Tool {
  return async (site, seconds) => {
    const logs = mkdtempSync(join(site.scratch, 'pgbench-'));
    const options = ['-n', '-T', `${seconds}`, '-c', `${clients}`, '--log', `--log-prefix=${logs}/log`];
    const report = await run(site, [...pgbenchProgram, ...options, 'postgres'], seconds);
    const log = readdirSync(logs).map((name) => readFileSync(join(logs, name), 'utf8'));
    return { ...parse.pgbenchThroughput(report), latency: () => parse.pgbenchLatency(log.join('')) };
  };
}

const sysbenchProgram = ['sysbench', 'oltp_read_write', '--db-driver=mysql', `--mysql-host=${address}`];

export async function prepareSysbench(site: ClientSite): Promise<void> {
  await run(site, [...sysbenchProgram, 'prepare']);
}

export function sysbench(threads: number): Tool {
  return async (site, seconds) => {
    // With the default distribution, threads deadlock on a few hot rows.
    const options = [`--threads=${threads}`, `--time=${seconds}`, '--rand-type=uniform', '--histogram=on'];
    const report = await run(site, [...sysbenchProgram, ...options, 'run'], seconds);
    return { ...parse.sysbenchThroughput(report), latency: () => parse.sysbenchLatency(report) };
  };
}

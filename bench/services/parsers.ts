/** Reads the reports of the load generators. A report that lacks a figure is an error, never a zero. */

export interface Throughput {
  readonly perSecond: number;
  readonly requests: number;
  /** Timeouts, broken connections and aborted transactions. */
  readonly errors: number;
}

export interface Latency {
  readonly p50Ms: number;
  readonly p99Ms: number;
}

interface Bucket {
  readonly fromMs: number;
  readonly toMs: number;
  readonly count: number;
}

const quotedCharacters = 400;

function unusable(why: string, report: string): never {
  throw new Error(`${why}: ${report.trim().slice(-quotedCharacters)}`);
}

/** The groups of the last match. */
function find(report: string, pattern: RegExp): string[] {
  const match = [...report.matchAll(new RegExp(pattern, 'gm'))].at(-1);
  return match?.slice(1) ?? unusable(`the client's report lacks /${pattern.source}/`, report);
}

function figure(report: string, pattern: RegExp): number {
  return Number(find(report, pattern)[0]);
}

/** `buckets` ascend. Samples are taken to be spread evenly within a bucket. */
function percentiles(buckets: readonly Bucket[], report: string): Latency {
  const total = buckets.reduce((sum, { count }) => sum + count, 0);
  const at = (percent: number): number => {
    let rank = (total * percent) / 100;
    for (const { fromMs, toMs, count } of buckets) {
      if (count > 0 && rank <= count) return fromMs + ((toMs - fromMs) * rank) / count;
      rank -= count;
    }
    return unusable('no request completed', report);
  };
  return { p50Ms: at(50), p99Ms: at(99) };
}

/** The progress lines of `redis-benchmark -q`, which was stopped after `seconds`. */
export function redisThroughput(report: string, seconds: number): Throughput {
  const perSecond = figure(report, /rps=\S+ \(overall: ([\d.]+)\)/);
  return { perSecond, requests: Math.round(perSecond * seconds), errors: 0 };
}

/** `redis-benchmark --csv`, whose last columns are p50, p95, p99 and the maximum. */
export function redisLatency(report: string): Latency {
  const [p50, p99] = find(report, /"([\d.]+)","[\d.]+","([\d.]+)","[\d.]+"$/);
  return { p50Ms: Number(p50), p99Ms: Number(p99) };
}

export function wrkThroughput(report: string): Throughput {
  if (report.includes('Non-2xx')) unusable('the server responded with errors', report);
  const errors = /Socket errors:.*/.exec(report)?.[0].match(/\d+/g) ?? [];
  return {
    perSecond: figure(report, /^Requests\/sec:\s+([\d.]+)/),
    requests: figure(report, /(\d+) requests in/),
    errors: errors.map(Number).reduce((a, b) => a + b, 0),
  };
}

/** `wrk --latency`. */
export function wrkLatency(report: string): Latency {
  const at = (percent: number): number => {
    const [value, unit] = find(report, new RegExp(`^ +${percent}% +([\\d.]+)(us|ms|s)`));
    if (unit === 'us') return Number(value) / 1000;
    return unit === 's' ? Number(value) * 1000 : Number(value);
  };
  return { p50Ms: at(50), p99Ms: at(99) };
}

export function pgbenchThroughput(report: string): Throughput {
  const requests = figure(report, /actually processed: (\d+)/);
  return {
    // Without a transaction it prints no rate.
    perSecond: requests === 0 ? 0 : figure(report, /^tps = ([\d.]+)/),
    requests,
    errors: figure(report, /failed transactions: (\d+)/),
  };
}

/** The file of `pgbench --log`: client, transaction, microseconds, and more. */
export function pgbenchLatency(log: string): Latency {
  const times = [...log.matchAll(/^\d+ \d+ (\d+) /gm)].map(([, micros]) => Number(micros) / 1000);
  const buckets = times.sort((a, b) => a - b).map((ms) => ({ fromMs: ms, toMs: ms, count: 1 }));
  return percentiles(buckets, log);
}

export function memcaslapThroughput(report: string): Throughput {
  if (/(CLIENT|SERVER)_ERROR/.test(report)) unusable('the server responded with errors', report);
  // Its own TPS includes the requests that were still unanswered at the end.
  const requests = figure(report, /^Total Statistics \((\d+) events\)/);
  return { perSecond: requests / figure(report, /^Run time: ([\d.]+)s/), requests, errors: 0 };
}

/** `memcaslap --stat_freq`. Bucket n ends at 2^n microseconds; a row starts with its first n. */
export function memcaslapLatency(report: string): Latency {
  const [rows = ''] = find(report, /^Total Statistics \(\d+ events\)[^]*?Log2 Dist:((?:\s+\d+:[ \d]+)+)/);
  const buckets = rows.split('\n').flatMap((row) => {
    const [first = 0, ...counts] = row.match(/\d+/g)?.map(Number) ?? [];
    return counts.map((count, i) => {
      const toMs = 2 ** (first + i) / 1000;
      return { fromMs: toMs / 2, toMs, count };
    });
  });
  return percentiles(buckets, report);
}

export function sysbenchThroughput(report: string): Throughput {
  const [requests, perSecond] = find(report, /transactions: +(\d+) +\(([\d.]+) per sec/);
  const errors = figure(report, /ignored errors: +(\d+)/);
  return { perSecond: Number(perSecond), requests: Number(requests), errors };
}

/** `sysbench --histogram`. */
export function sysbenchLatency(report: string): Latency {
  const rows = [...report.matchAll(/^ *([\d.]+) \|\** +(\d+)$/gm)];
  const buckets = rows.map(([, ms, count]) => ({
    fromMs: Number(ms),
    toMs: Number(ms),
    count: Number(count),
  }));
  return percentiles(buckets, report);
}

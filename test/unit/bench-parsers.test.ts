/** The services benchmark reads its load generators' reports. */
import t from 'tap';

import * as parse from '../../bench/services/parsers.js';

const wrk = `Running 6s test @ http://10.77.1.10/index.html
  1 threads and 16 connections
  Thread Stats   Avg      Stdev     Max   +/- Stdev
    Latency    12.31ms   80.02ms   1.31s    97.50%
    Req/Sec   210.00     31.70   280.00     70.99%
  Latency Distribution
     50%  750.00us
     75%    2.10ms
     90%    9.44ms
     99%    1.25s\x20
  1262 requests in 6.01s, 1.48MB read
Requests/sec:    209.98
Transfer/sec:    252.17KB
`;

const memcaslap = `Set Statistics (30 events)
   Log2 Dist:
      16:        3       12       15

Total Statistics (300 events)
   Min:     27028
   Max:    292469
   Log2 Dist:
      12:        0        0        0        5
      16:       45      200       47        3

cmd_get: 281

Run time: 2.0s Ops: 316 TPS: 158 Net_rate: 0.2M/s
`;

const sysbench = `Latency histogram (values are in milliseconds)
       value  ------------- distribution ------------- count
      41.103 |********************                     50
      42.611 |**************************************** 98
    4203.934 |                                         1
    4280.318 |                                         1

SQL statistics:
    transactions:                        150    (12.47 per sec.)
    queries:                             3032   (252.06 per sec.)
    ignored errors:                      2      (0.17 per sec.)
`;

const pgbench = `number of transactions actually processed: 431
number of failed transactions: 1 (0.231%)
latency average = 27.410 ms
initial connection time = 190.112 ms
tps = 36.483035 (without initial connection time)
`;

void t.test('redis-benchmark: the last overall rate counts', async (t) => {
  const progress = [
    'TIME: rps=0.0 (overall: -nan) avg_msec=-nan (overall: -nan)',
    'TIME: rps=24.0 (overall: 24.0) avg_msec=40.100 (overall: 40.100)',
    'TIME: rps=16.0 (overall: 20.5) avg_msec=60.000 (overall: 48.700)',
    'TIME: rps=16.0 (overall: 1',
  ].join('\r');
  t.same(parse.redisThroughput(progress, 6), { perSecond: 20.5, requests: 123, errors: 0 });
  const csv = `"test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms","max_latency_ms"
"INCR counter","1515.15","0.610","0.200","0.431","1.503","4.111","9.007"`;
  t.same(parse.redisLatency(csv), { p50Ms: 0.431, p99Ms: 4.111 });
});

void t.test('wrk: units, socket errors and HTTP errors', async (t) => {
  t.same(parse.wrkThroughput(wrk), { perSecond: 209.98, requests: 1262, errors: 0 });
  t.same(parse.wrkLatency(wrk), { p50Ms: 0.75, p99Ms: 1250 });
  t.equal(parse.wrkLatency(wrk.replace('750.00us', '1.50ms')).p50Ms, 1.5);
  t.equal(parse.wrkThroughput(`${wrk}  Socket errors: connect 1, read 2, write 0, timeout 14`).errors, 17);
  t.throws(() => parse.wrkThroughput(`${wrk}  Non-2xx or 3xx responses: 9`), /responded with errors/);
});

void t.test('memcaslap: answered requests, and the histogram of all commands', async (t) => {
  t.same(parse.memcaslapThroughput(memcaslap), { perSecond: 150, requests: 300, errors: 0 });
  const { p50Ms, p99Ms } = parse.memcaslapLatency(memcaslap);
  t.equal(Math.round(p50Ms * 1000), 1.5 * 2 ** 16, 'the middle of bucket 17');
  t.equal(Math.round(p99Ms * 1000), 2 ** 18, 'the end of bucket 18');
  t.throws(() => parse.memcaslapThroughput(`SERVER_ERROR\n${memcaslap}`), /responded with errors/);
});

void t.test('sysbench: transactions, and rows without a bar', async (t) => {
  t.same(parse.sysbenchThroughput(sysbench), { perSecond: 12.47, requests: 150, errors: 2 });
  t.same(parse.sysbenchLatency(sysbench), { p50Ms: 42.611, p99Ms: 4203.934 });
});

void t.test('pgbench: percentiles of the transactions that succeeded', async (t) => {
  t.same(parse.pgbenchThroughput(pgbench), { perSecond: 36.483035, requests: 431, errors: 1 });
  const stalled = 'number of transactions actually processed: 0\nnumber of failed transactions: 0 (NaN%)\n';
  t.same(parse.pgbenchThroughput(stalled), { perSecond: 0, requests: 0, errors: 0 });
  const lines = Array.from({ length: 200 }, (_, i) => `0 ${i + 1} ${(200 - i) * 1000} 0 1798195000 12\n`);
  t.same(parse.pgbenchLatency(`${lines.join('')}0 201 failed 0 1798195000 13\n`), { p50Ms: 100, p99Ms: 198 });
});

void t.test('a report without figures is an error that quotes it', async (t) => {
  for (const [name, parser] of Object.entries(parse))
    t.throws(() => parser('Connection refused', 6), /Connection refused/, name);
});

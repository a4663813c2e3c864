/** The services and their loads. */
import { address } from './constants.js';
import type { ServiceName } from './dialogues.js';
import {
  type ClientSite,
  memcaslap,
  pgbench,
  preparePgbench,
  prepareSysbench,
  redisBenchmark,
  sysbench,
  type Tool,
  wrk,
} from './tools.js';

export interface Load {
  readonly name: string;
  readonly tool: Tool;
}

export interface Service {
  readonly name: ServiceName;
  readonly port: number;
  /** `debian` is an installed system. The others run from an initrd, with web pages or an empty disk. */
  readonly image: 'ram' | 'web' | 'disk' | 'debian';
  /** The duration of each load. */
  readonly seconds: number;
  /** How many idle connections the server's configuration admits beside the loads. */
  readonly idleMax: number;
  readonly prepare?: (site: ClientSite) => Promise<void>;
  readonly loads: readonly Load[];
}

export const services: readonly Service[] = [
  {
    name: 'redis',
    port: 6379,
    image: 'ram',
    seconds: 6,
    idleMax: 9000,
    loads: [
      { name: 'set-1', tool: redisBenchmark('-c 1 SET key:__rand_int__ value') },
      { name: 'set-16', tool: redisBenchmark('-c 16 SET key:__rand_int__ value') },
      { name: 'incr-16', tool: redisBenchmark('-c 16 INCR counter') },
      { name: 'time-1', tool: redisBenchmark('-c 1 TIME') },
      { name: 'set-256k', tool: redisBenchmark('-c 1 -r 4 -t set -d 262144') },
    ],
  },
  {
    name: 'memcached',
    port: 11211,
    image: 'ram',
    seconds: 6,
    idleMax: 900,
    loads: [
      { name: 'mixed-1', tool: memcaslap(1) },
      { name: 'mixed-16', tool: memcaslap(16) },
    ],
  },
  {
    name: 'nginx',
    port: 80,
    image: 'web',
    seconds: 6,
    idleMax: 900,
    loads: [
      { name: 'get-16', tool: wrk('-c16', `http://${address}/index.html`) },
      { name: 'get-1m', tool: wrk('-c1', `http://${address}/large`) },
    ],
  },
  {
    name: 'https',
    port: 443,
    image: 'web',
    seconds: 6,
    idleMax: 900,
    loads: [
      { name: 'kept-16', tool: wrk('-c16', `https://${address}/index.html`) },
      { name: 'new-1', tool: wrk('-c1', '-H', 'Connection: close', `https://${address}/index.html`) },
      { name: 'random-16', tool: wrk('-c16', `https://${address}/drawn`) },
    ],
  },
  {
    name: 'postgres',
    port: 5432,
    image: 'debian',
    seconds: 12,
    idleMax: 80,
    prepare: preparePgbench,
    loads: [
      { name: 'pgbench-1', tool: pgbench(1) },
      { name: 'pgbench-8', tool: pgbench(8) },
    ],
  },
  {
    name: 'mariadb',
    port: 3306,
    image: 'disk',
    seconds: 12,
    idleMax: 130,
    prepare: prepareSysbench,
    loads: [
      { name: 'oltp-1', tool: sysbench(1) },
      { name: 'oltp-8', tool: sysbench(8) },
    ],
  },
];

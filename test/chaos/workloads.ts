/** What clients write, and what they wait for. The server draws every id, so no replay can reproduce a lost write. */
import { databaseArguments } from '../../cluster/demo/askers.js';
import type { WriteKind } from './checker.js';
import type { Argv } from './programs.js';
import type { Waiting } from './waiting-client.js';

export interface Workload {
  readonly kind: WriteKind;
  readonly connections: number;
  /** Between two writes of one connection. */
  readonly pauseMs: number;
  /** Reads requests from its input. */
  client(host: string): Argv;
  /** Creates what `write` needs, and fails while the service is starting. */
  prepare(host: string): Argv;
  /** Prints all stored ids. */
  list(host: string): Argv;
  /** Responds with a new id once that is on disk. */
  readonly write: string;
  readonly waiting: Waiting;
  /** The directories of the disk's file system that hold the ids. */
  readonly storedIn: readonly string[];
}

/** Valid for both JavaScript and grep -E. */
export function idPattern(kind: WriteKind): string {
  return `${kind}-[0-9a-f-]{36}`;
}

export function idsIn(text: string, kind: WriteKind): Set<string> {
  return new Set(text.match(new RegExp(idPattern(kind), 'g')));
}

export function ssh(host: string, command: string): Argv {
  const options = [
    'BatchMode=yes',
    'PubkeyAuthentication=no',
    'StrictHostKeyChecking=no',
    'UserKnownHostsFile=/dev/null',
    'LogLevel=ERROR',
    // The default takes an emulated CPU seconds.
    'KexAlgorithms=curve25519-sha256',
  ];
  return ['ssh', '-F', '/dev/null', '-T', ...options.map((option) => `-o${option}`), `root@${host}`, command];
}

/** `mountPoint`: of the guest's disk, with a trailing slash. */
export function files(mountPoint: string): Workload {
  const directory = `${mountPoint}chaos`;
  return {
    kind: 'file',
    connections: 1,
    pauseMs: 200,
    client: (host) => ssh(host, `cd ${directory} && exec sh -e`),
    prepare: (host) => ssh(host, `mkdir -p ${directory} && sync`),
    list: (host) => ssh(host, `find ${directory} -type f | xargs cat`),
    write: 'id=$(cat /proc/sys/kernel/random/uuid); echo file-$id >$id; sync $id .; echo file-$id',
    waiting: {
      block: 'rm -f /dev/jobs; mknod /dev/jobs p; echo made',
      wait: 'cat /dev/jobs',
      wake: 'echo woken >/dev/jobs; echo sent',
    },
    storedIn: ['/chaos'],
  };
}

function psql(host: string, ...args: string[]): Argv {
  return ['psql', ...databaseArguments(host, '5432'), '-v', 'ON_ERROR_STOP=1', ...args];
}

export const postgres: Workload = {
  kind: 'row',
  connections: 4,
  pauseMs: 20,
  client: (host) => psql(host),
  prepare: (host) => psql(host, '-c', 'CREATE TABLE IF NOT EXISTS chaos (id text PRIMARY KEY, again text)'),
  list: (host) => psql(host, '-c', 'SELECT id FROM chaos'),
  // Backups are searched for the id. A WAL page header can split one occurrence, but not two.
  write: "INSERT INTO chaos SELECT id, id FROM concat('row-', gen_random_uuid()) AS id RETURNING id;",
  waiting: {
    block: "SELECT 'locked' FROM pg_advisory_lock(1);",
    wait: "SELECT 'woken' FROM pg_advisory_xact_lock(1);",
    wake: 'SELECT pg_advisory_unlock(1);',
  },
  storedIn: ['/var/lib/postgresql/15/main/base', '/var/lib/postgresql/15/main/pg_wal'],
};

const pushRandomId = [
  "local seed = table.concat(redis.call('TIME'), '.') .. math.random()",
  "local id = 'row-' .. redis.sha1hex(seed):sub(1, 36)",
  "redis.call('RPUSH', 'chaos', id)",
  'return id',
].join('; ');

/** redis-cli reconnects silently, and its keepalive ends a connection that merely waits through an outage. */
const redisClient = String.raw`
  set -e
  exec 3<>"/dev/tcp/$0/6379"
  while read -r request; do
    echo "$request" >&3
    IFS=$'\r' read -r response <&3
    [[ $response != '$'* ]] || IFS=$'\r' read -r response <&3
    echo "$response"
  done`;

export const redis: Workload = {
  kind: 'row',
  connections: 3,
  pauseMs: 20,
  client: (host) => ['bash', '--norc', '-c', redisClient, host],
  prepare: (host) => ['redis-cli', '-h', host, '-e', 'LLEN', 'chaos'],
  list: (host) => ['redis-cli', '-h', host, '-e', 'LRANGE', 'chaos', '0', '-1'],
  write: `EVAL "${pushRandomId}" 0`,
  waiting: { block: 'DEL jobs done', wait: 'BRPOPLPUSH jobs done 0', wake: 'RPUSH jobs woken' },
  storedIn: ['/appendonlydir'],
};

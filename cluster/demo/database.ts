/**
 * What the demo of a database does beside the others: the VM is an installed Debian on a disk of its own, and in the end it is looked at
 * what is on the disks. Each replica serves once and has its tables and indexes checked, and then all hosts are lost at once.
 */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

import type { ClusterPlace } from '../../src/api/directory/cluster.js';
import { answered, fetchAll } from '../../src/operations/replicas.js';
import { withHosts } from '../../src/hosts/open-cluster.js';
import { messageOf } from '../../src/lib/errors.js';
import { monotonicMs } from '../../src/lib/time.js';
import { databaseArguments } from './askers.js';
import { limits, reach, type Stage } from './stage.js';

const second = 1000;
const checkMs = 120 * second;
/** After a boot the database is a while behind the guest agent. */
const startMs = 120 * second;

/** Debian has it beside the server's programs, in a folder for each version. */
const amcheckOfNewest = 'exec "$(ls /usr/lib/postgresql/*/bin/pg_amcheck | tail -n 1)" "$@"';

export interface Proof {
  readonly what: string;
  readonly found: string;
  readonly ok: boolean;
}

export function startDatabase(stage: Stage, setup: readonly string[]): Promise<ClusterPlace> {
  const image = process.env['GUEST'] ?? '';
  return stage.startImage(image, [...setup, '--memory', '512', '--port', '5432', '--ready', 'agent']);
}

/** `rows`: that the client was told are committed, numbered from 0. */
export async function proveDatabase(stage: Stage, place: ClusterPlace, rows: number): Promise<Proof[]> {
  const proofs: Proof[] = [];
  for (const { name } of place.config.nodes) {
    if ((await stage.primary(place, 0)).node !== name)
      await stage.checked(['transfer-leader', place.directory, '--to', name]);
    stage.say(`checking the database that ${name} has`);
    const trouble = await amcheck(place);
    proofs.push({ what: `tables of ${name}`, found: trouble ?? 'sound', ok: trouble === null });
  }
  for (const replica of answered(await fetchAll(withHosts(place)))) stage.kill(replica);
  await stage.pause(second, 'all hosts are gone');
  await stage.up();
  const found = await rowsLeft(stage, place);
  proofs.push({
    what: 'after all were lost',
    found: `${found} rows of ${rows} that were acknowledged`,
    ok: found >= rows,
  });
  return proofs;
}

/** null: it finds nothing wrong. */
async function amcheck(place: ClusterPlace): Promise<string | null> {
  const { host, port } = reach(place);
  const where = ['-h', host, '-p', String(port), '-U', 'postgres'];
  try {
    const args = [...where, '--all', '--install-missing', '--heapallindexed'];
    const { stdout } = await inNamespace(
      place,
      ['sh', '-c', amcheckOfNewest, 'pg_amcheck', ...args],
      checkMs,
    );
    return stdout.trim() === '' ? null : (stdout.trim().split('\n')[0] ?? null);
  } catch (error) {
    return messageOf(error);
  }
}

/** From 0 on, without a gap. */
async function rowsLeft(stage: Stage, place: ClusterPlace): Promise<number> {
  const { host, port } = reach(place);
  const query =
    'SELECT count(*) FROM (SELECT n, row_number() OVER (ORDER BY n) - 1 AS i FROM numbers) t WHERE n = i';
  const command = ['psql', ...databaseArguments(host, String(port)), '-c', query];
  for (const end = monotonicMs() + startMs; ; await stage.pause(second, 'the database recovers')) {
    try {
      return Number((await inNamespace(place, command, limits.clientMs)).stdout);
    } catch (error) {
      if (monotonicMs() >= end) throw error;
    }
  }
}

function inNamespace(
  place: ClusterPlace,
  command: readonly string[],
  timeout: number,
): Promise<{ stdout: string }> {
  return promisify(execFile)('ip', ['netns', 'exec', reach(place).netns, ...command], { timeout });
}

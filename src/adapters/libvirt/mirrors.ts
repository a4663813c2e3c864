/**
 * Keeps raw images equal to a running domain's disks. The domain stays on its own, so aborting costs nothing.
 *
 * QEMU reaches each image by NBD (domain-sockets.ts): neither its user nor its AppArmor profile may touch Falcon's files.
 */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { readPidFile, signal } from '../../lib/processes.js';
import { sleep } from '../../lib/time.js';
import { giveToQemu, privateSocketOf } from './domain-sockets.js';
import { type Report, waitFor } from './migration.js';
import type { Domain } from './virsh.js';

export interface DomainDisk {
  /** QEMU's block node. */
  readonly node: string;
  readonly bytes: number;
}

interface Job {
  readonly id: string;
  readonly status: string;
  readonly error?: string;
  readonly 'current-progress': number;
  readonly 'total-progress': number;
}

/** Of the jobs, and of their target nodes. */
const prefix = 'falcon-';
const fdname = 'falcon-disk';

/** The disk of the device with this alias. */
export async function findDisks(domain: Domain): Promise<(alias: string) => DomainDisk | undefined> {
  const blocks = (await domain.execute('query-block')) as readonly {
    readonly qdev?: string;
    readonly inserted?: { readonly 'node-name': string; readonly image: { readonly 'virtual-size': number } };
  }[];
  return (alias) => {
    const { inserted } = blocks.find(({ qdev }) => qdev?.split('/').includes(alias)) ?? {};
    return inserted && { node: inserted['node-name'], bytes: inserted.image['virtual-size'] };
  };
}

export function mirrorId(index: number): string {
  return `${prefix}${index}`;
}

export async function startMirror(
  domain: Domain,
  { node }: DomainDisk,
  path: string,
  index: number,
): Promise<void> {
  const id = mirrorId(index);
  await attachImage(domain, path, id);
  await domain.execute('blockdev-mirror', {
    ...{ 'job-id': id, device: node, target: id, sync: 'full' },
    ...{ 'copy-mode': 'write-blocking', 'auto-dismiss': false },
  });
}

/** As the block node `id`. Its server ends with QEMU's connection. Errors: MIGRATION_FAILED, LIBVIRT_FAILED, QMP_FAILED. */
async function attachImage(domain: Domain, path: string, id: string): Promise<void> {
  const add = (server: object): Promise<unknown> =>
    domain.execute('blockdev-add', { driver: 'nbd', 'node-name': id, discard: 'unmap', server });
  const named = await privateSocketOf(domain);
  const directory = mkdtempSync('/dev/shm/falcon-nbd-');
  const [address, pidFile] = [named?.path ?? join(directory, 'socket'), join(directory, 'pid')];
  using _ = onExit(() => {
    rmSync(address, { force: true });
    rmSync(directory, { recursive: true, force: true });
  });
  try {
    serveImage(path, address, pidFile);
    if (named === null) {
      // The server speaks first, and that is for QEMU to read.
      const socket = connect(address).pause();
      await once(socket, 'connect');
      await domain.execute('getfd', { fdname }, socket).finally(() => socket.destroy());
      await add({ type: 'fd', str: fdname });
    } else {
      giveToQemu(named);
      await add({ type: 'unix', path: named.forQemu });
    }
  } catch (error) {
    // It would wait for its first client for ever.
    const pid = readPidFile(pidFile);
    if (pid !== null) signal(pid, 'SIGTERM');
    throw error;
  }
}

/** Errors: MIGRATION_FAILED. */
function serveImage(path: string, address: string, pidFile: string): void {
  // Falcon's QEMU has the image open already, and writes nothing until the guest has arrived.
  const image = `driver=raw,file.locking=off,file.filename=${path.replaceAll(',', ',,')}`;
  const options = [
    '--fork',
    '--pid-file',
    pidFile,
    '--socket',
    address,
    '--discard=unmap',
    '--detect-zeroes=unmap',
  ];
  try {
    execFileSync('qemu-nbd', [...options, '--image-opts', image], { stdio: ['ignore', 'ignore', 'pipe'] });
  } catch (error) {
    throw new FalconError('MIGRATION_FAILED', `qemu-nbd: ${messageOf(error)}`, { cause: error });
  }
}

/** Until the images follow the disks. Errors: MIGRATION_FAILED. */
export async function awaitMirrors(domain: Domain, report: Report): Promise<void> {
  for (; ; await sleep(bounds.pollMs)) {
    const jobs = await jobsOf(domain);
    if (jobs.every(({ status }) => status === 'ready')) return;
    const ended = jobs.find(({ status }) => status === 'concluded');
    if (ended !== undefined) throw failure(ended);
    const sum = (field: 'current-progress' | 'total-progress'): number =>
      jobs.reduce((bytes, job) => bytes + job[field], 0);
    report({ step: 'copying disks', bytes: sum('current-progress'), ofBytes: sum('total-progress') });
  }
}

/** With the guest paused. The images are then equal to the disks, and flushed. Errors: MIGRATION_FAILED. */
export async function completeMirrors(domain: Domain, count: number): Promise<void> {
  // This fails for a job that has ended, and completes one that is ready.
  for (let index = 0; index < count; index++)
    await domain.execute('block-job-cancel', { device: mirrorId(index) });
  const failed = (await concluded(domain)).find(({ error }) => error !== undefined);
  if (failed !== undefined) throw failure(failed);
}

/** Removes whatever the functions here have left in the domain, at any step. */
export async function removeMirrors(domain: Domain): Promise<void> {
  for (const { id, status } of await jobsOf(domain))
    if (status !== 'concluded') await domain.execute('job-cancel', { id });
  for (const { id } of await concluded(domain)) await domain.execute('job-dismiss', { id });
  const nodes = (await domain.execute('query-named-block-nodes', { flat: true })) as readonly {
    readonly 'node-name': string;
  }[];
  for (const { 'node-name': name } of nodes)
    if (name.startsWith(prefix)) await domain.execute('blockdev-del', { 'node-name': name });
  // QEMU cannot be asked whether it has one.
  await domain.execute('closefd', { fdname }).catch(() => undefined);
}

async function jobsOf(domain: Domain): Promise<Job[]> {
  return ((await domain.execute('query-jobs')) as readonly Job[]).filter(({ id }) => id.startsWith(prefix));
}

async function concluded(domain: Domain): Promise<Job[]> {
  let jobs: Job[] = [];
  await waitFor('the copy of a disk does not end', async () => {
    jobs = await jobsOf(domain);
    return jobs.every(({ status }) => status === 'concluded');
  });
  return jobs;
}

function failure({ error }: Job): FalconError {
  return new FalconError('MIGRATION_FAILED', `copying a disk: ${error ?? 'it was cancelled'}`);
}

/**
 * Takes a backup and checks it without Falcon: replays the file system's journal, and searches the services' files
 * for every id that was acknowledged before the backup began.
 */
import { existsSync, mkdirSync, statSync } from 'node:fs';
import { join } from 'node:path';

import { monotonicMs } from '../../src/lib/time.js';
import { execute, outputOf } from './programs.js';
import type { Step } from './step.js';
import { idPattern, idsIn } from './workloads.js';

export async function backup(step: Step): Promise<void> {
  const image = join(step.scratch, 'backup');
  const format = step.random.pick(['qcow2', 'raw']);
  const beganMs = monotonicMs();
  try {
    await step.cluster.falcon('backup', ['--to', image, '--format', format]);
  } catch (error) {
    // Even after a failure, a file with the final name must be a complete backup.
    if (existsSync(image)) await checkImage(step, image, format, beganMs);
    throw error;
  }
  await checkImage(step, image, format, beganMs);
}

async function checkImage(step: Step, image: string, format: string, beganMs: number): Promise<void> {
  const mode = statSync(image).mode & 0o777;
  if (mode !== 0o600) throw new Error(`the backup has mode ${mode.toString(8)}`);
  const fileSystem = await recoverFileSystem(step, image, format);
  for (const { kind, storedIn } of step.guest.workloads) {
    const extracted = join(step.scratch, kind);
    mkdirSync(extracted);
    await outputOf(['env', '-C', extracted, 'debugfs', '-R', `rdump ${storedIn.join(' ')} .`, fileSystem]);
    const { stdout } = await execute(['env', 'LC_ALL=C', 'grep', '-raohE', idPattern(kind), extracted]);
    const found = idsIn(stdout, kind);
    step.run.record(`  the backup holds ${found.size} ${kind}s`);
    step.run.checker.contents('the backup', kind, found, beganMs);
  }
}

async function recoverFileSystem({ scratch, guest }: Step, image: string, format: string): Promise<string> {
  const fileSystem = join(scratch, 'file-system');
  const source = {
    driver: 'raw',
    offset: guest.fileSystemOffsetBytes,
    file: { driver: format, file: { driver: 'file', filename: image } },
  };
  await outputOf(['qemu-img', 'convert', '-O', 'raw', `json:${JSON.stringify(source)}`, fileSystem]);
  // 1: it made only the safe repairs that follow any power cut.
  const { status, stdout, stderr } = await execute(['e2fsck', '-f', '-p', fileSystem]);
  if (status !== 0 && status !== 1)
    throw new Error(`the backup's file system is damaged: ${stdout}${stderr}`);
  return fileSystem;
}

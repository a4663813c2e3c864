/** Brings a backup from a replica's host to this machine, over ssh. */
import { renameSync, rmSync, writeFileSync } from 'node:fs';

import { BackupStaging } from '../../adapters/snapshot/backup-staging.js';
import { receiveBackup } from '../../adapters/snapshot/backup-stream.js';
import { BackupTool } from '../../adapters/snapshot/backup-tool.js';
import { asBackupError } from '../../adapters/snapshot/disk-backup.js';
import { checkDescription, partsOf } from '../../api/backup-manifest.js';
import type { BackupDescription, ImageFormat } from '../../api/backup-manifest.js';
import { endOfSsh, startSsh } from '../../hosts/ssh.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError, messageOf } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { keepTail } from '../../lib/processes.js';
import { freeTargets, writeManifest } from './backup-files.js';
import type { Output } from '../output.js';
import { byteProgress } from '../progress.js';

export interface Download {
  readonly ssh: string;
  /** The command that writes the backup stream there. */
  readonly words: readonly string[];
  readonly to: string;
  readonly format: ImageFormat;
}

/** Returns the files that were written. Errors: BACKUP_REFUSED, BACKUP_FAILED, HOST_UNREACHABLE, INTERRUPTED; no file is left then. */
export async function downloadBackup(download: Download, output: Output): Promise<readonly string[]> {
  const interrupt = new Interrupt();
  const begun: { staging: BackupStaging; description: BackupDescription; targets: string[] }[] = [];
  try {
    await receiveFrom(download, interrupt, output, (value, sizes) => {
      const description = checkDescription(value);
      if (partsOf(description.vm).length !== sizes.length) throw new Error('the stream has other files');
      const targets = freeTargets(download.to, description.vm);
      const staging = new BackupStaging(targets);
      begun.push({ staging, description, targets });
      return staging.images.slice(0, sizes.length);
    });
    const { staging, description, targets } = begun[0]!;
    if (download.format === 'qcow2') {
      output.say('converting the images to qcow2');
      for (const image of staging.images.slice(0, description.vm.disks.length))
        await toQcow2(image, interrupt);
    }
    await writeManifest(
      download,
      description,
      staging.images,
      byteProgress('checksums: ', interrupt, output),
    );
    await staging.publish();
    return targets;
  } catch (error) {
    throw asBackupError(error);
  } finally {
    interrupt.dispose();
    begun[0]?.staging.close();
  }
}

async function receiveFrom(
  { ssh, words }: Download,
  interrupt: Interrupt,
  output: Output,
  begin: (description: unknown, sizes: readonly number[]) => readonly string[],
): Promise<void> {
  const child = startSsh(ssh, words);
  child.stdin.end();
  const said = keepTail(child.stderr);
  const ended = new Promise<FalconError | null>((resolve) => {
    child.once('error', (error) => resolve(new FalconError('HOST_UNREACHABLE', messageOf(error))));
    child.once('close', (code) => resolve(code === 0 ? null : failureThere(ssh, code, said())));
  });
  const watch = setInterval(() => interrupt.signal !== null && child.kill(), bounds.pollMs);
  try {
    await receiveBackup(child.stdout, { begin, onProgress: byteProgress('received ', interrupt, output) });
  } catch (error) {
    interrupt.check();
    // If the stream has ended, the other side knows why.
    throw (child.stdout.readableEnded ? await ended : null) ?? error;
  } finally {
    // The other side removes its snapshot when its output is closed.
    child.stdout.destroy();
    await ended;
    clearInterval(watch);
  }
}

function failureThere(ssh: string, code: number | null, said: string): FalconError {
  if (code === exitCodes.usage)
    return new FalconError('BACKUP_REFUSED', `Falcon on ${ssh} is too old for --download; upgrade it`);
  const failure = endOfSsh(ssh, code, said);
  if (code === exitCodes.refused) return new FalconError('BACKUP_REFUSED', failure.detail);
  return code === exitCodes.failure ? new FalconError('BACKUP_FAILED', failure.detail) : failure;
}

async function toQcow2(image: string, interrupt: Interrupt): Promise<void> {
  const raw = `${image}.raw`;
  renameSync(image, raw);
  writeFileSync(image, '', { flag: 'wx', mode: 0o600 });
  const convert = new BackupTool('qemu-img', ['convert', '-f', 'raw', '-O', 'qcow2', raw, image]);
  await convert.finish(() => interrupt.check());
  rmSync(raw);
}

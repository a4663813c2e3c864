/** The backup that a restore reads: a file or a repository of this machine, or a repository of another. */
import { existsSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';

import { type BackupManifest, manifestSuffix } from '../../api/archive/manifest.js';
import { parseTarget } from '../../api/archive/target.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import type { Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { Catalog } from './catalog.js';
import { OpenedArchive } from './opened-archive.js';
import type { RepositoryPlace } from './point-commands.js';
import { openPoint } from './point-link.js';
import { manifestOf, type PointChoice } from './points.js';
import { whileUnpruned } from './repository-directory.js';
import { type RestoreSource, verifiedSource } from './restore-source.js';
import { type Doubt, salvagedSource } from './salvage.js';
import { locatePoint } from './vm-points.js';
import { Work } from './work.js';

export interface BackupChoice {
  /** The backup's first image, its manifest, a VM's directory, or a repository, which may be `[USER@]HOST:/DIRECTORY`. */
  readonly file: string;
  /** Of a repository. Absent: the point that was made last. */
  readonly at?: PointChoice | undefined;
  /** Restores what can be read of a damaged backup. */
  readonly salvage?: boolean;
}

export interface OpenedBackup {
  readonly manifest: BackupManifest;
  /** What a salvage could not prove intact, once the source was read. */
  readonly doubts: readonly Doubt[];
  readonly interrupt: Interrupt;
  /** Reads all of it, unless it is salvaged. */
  verify(): Promise<RestoreSource>;
  /** Throws after a signal, or if a file was written since it was opened. */
  requireUndisturbed(): void;
}

/** Errors: BACKUP_INVALID, BACKUP_REFUSED, HOST_UNREACHABLE, USAGE, INTERRUPTED. */
export async function withBackup<T>(
  given: BackupChoice,
  output: Output,
  work: (backup: OpenedBackup) => Promise<T>,
): Promise<T> {
  const { choice, remote } = await locateBackup(given, output);
  using interrupt = new Interrupt();
  try {
    const job = { choice, interrupt, output, work };
    return await (remote === null ? withLocal(job) : withRemote(remote, job));
  } catch (error) {
    interrupt.check();
    throw error;
  }
}

/** `remote`: null if it is on this machine. Errors: those of locatePoint. */
async function locateBackup(
  choice: BackupChoice,
  output: Output,
): Promise<{ choice: BackupChoice; remote: RepositoryPlace | null }> {
  const { file } = choice;
  if (!existsSync(join(file, 'falcon.json'))) {
    const isHere = existsSync(file) || !/^[^/]+:\//.test(file);
    return { choice, remote: isHere ? null : { target: parseTarget(file), host: null } };
  }
  const { repository, choice: at } = await locatePoint(openCluster(file), choice.at, output);
  const { target, host } = repository;
  return {
    choice: { ...choice, file: target.directory, at },
    remote: (target.ssh ?? host) === null ? null : repository,
  };
}

interface Job<T> {
  readonly choice: BackupChoice;
  readonly interrupt: Interrupt;
  readonly output: Output;
  readonly work: (backup: OpenedBackup) => Promise<T>;
}

function withLocal<T>({ choice, interrupt, output, work }: Job<T>): Promise<T> {
  const { file: given, at } = choice;
  const path = resolve(given.endsWith(manifestSuffix) ? given.slice(0, -manifestSuffix.length) : given);
  const isRepository = statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
  if (at !== undefined && !isRepository)
    throw new FalconError('USAGE', `--at needs a repository, and ${given} is none`);
  return whileUnpruned(isRepository ? path : dirname(path), interrupt, async () => {
    const file = isRepository ? new Catalog(path).choose(at).file : path;
    using opened = new OpenedArchive(dirname(file));
    const reader = { file, opened, interrupt, output };
    const salvaged = choice.salvage === true ? await salvagedSource(reader) : null;
    return await work({
      manifest: salvaged?.manifest ?? manifestOf(file, opened.locate),
      doubts: salvaged?.doubts ?? [],
      interrupt,
      verify: async () => salvaged ?? (await verifiedSource(reader)),
      requireUndisturbed() {
        interrupt.check();
        opened.requireUnchanged();
      },
    });
  });
}

async function withRemote<T>(
  remote: RepositoryPlace,
  { choice, interrupt, output, work }: Job<T>,
): Promise<T> {
  const machine = remote.target.ssh ?? remote.host;
  if (choice.salvage === true)
    throw new FalconError(
      'USAGE',
      `--salvage needs the files: run it on ${machine}, or copy the repository here`,
    );
  const onProgress = stepProgress(interrupt, output);
  const context = { work: new Work(onProgress), warn: output.say };
  using point = await openPoint(remote, choice.at, context, interrupt);
  const { manifest } = point;
  const source: RestoreSource = {
    manifest,
    locate: ({ suffix }, scratch) => point.saveFile(suffix, scratch).then(() => scratch),
    async writeDisk(index, { path, bytes }) {
      const step = `copying ${manifest.vm.disks[index]!.name} from ${machine}`;
      await point.saveFile(manifest.files[index]!.suffix, path, (done) => onProgress(step, done, bytes));
    },
  };
  const verify = async (): Promise<RestoreSource> => {
    await point.verify();
    output.out(`the backup of ${manifest.cluster} from ${manifest.createdAt} is intact`);
    return source;
  };
  return await work({
    manifest,
    doubts: [],
    interrupt,
    verify,
    requireUndisturbed: () => interrupt.check(),
  });
}

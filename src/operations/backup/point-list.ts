/** Listing and verifying the points of a repository. */
import { basename } from 'node:path';
import { text } from 'node:stream/consumers';

import { z } from 'zod';

import { consistencies } from '../../api/backup-manifest.js';
import type { Ssh } from '../../hosts/ssh.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import type { Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { requireSizes, verifyFiles } from './backup-files.js';
import type { ExpectedFile } from './backup-files.js';
import { endOfCommand } from './backup-remote.js';
import { chainOf, listPoints, manifestOf } from './points.js';
import type { Point } from './points.js';
import { whileUnpruned } from './repository.js';

const reportSchema = z.object({
  /** ISO 8601. */
  at: z.string(),
  file: z.string(),
  /** These three are null if its manifest cannot be read. */
  kind: z.enum(['full', 'incremental']).nullable(),
  consistency: z.enum(consistencies).nullable(),
  /** Of its own files. */
  bytes: z.number().nullable(),
  /** Why it cannot be restored; null: nothing was found. */
  problem: z.string().nullable(),
});
export type PointReport = z.infer<typeof reportSchema>;

/** The result of a `falcon points` command with `--json` that runs over ssh. Errors: BACKUP_INVALID, BACKUP_REFUSED, HOST_UNREACHABLE. */
export async function reportsThere(ssh: string, child: Ssh): Promise<PointReport[]> {
  child.stdin.end();
  const [out, failure] = await Promise.all([text(child.stdout), endOfCommand(ssh, child)]);
  // A login shell may print something first.
  const [json] = /\[(\{"at":.*\})?\]$/m.exec(out) ?? [];
  if (json !== undefined) return z.array(reportSchema).parse(JSON.parse(json));
  throw failure ?? new FalconError('BACKUP_FAILED', `${ssh} has listed no points`);
}

/** Reads only the manifests. Errors: BACKUP_INVALID. */
export async function describePoints(directory: string): Promise<PointReport[]> {
  const reports: PointReport[] = [];
  for (const point of listPoints(directory))
    reports.push(await report(point, (files) => Promise.resolve(requireSizes(files))));
  return reports;
}

/** Reads each file once, however many points need it. `choose`: among all points. Errors: BACKUP_INVALID, INTERRUPTED. */
export async function verifyPoints(
  directory: string,
  choose: () => readonly Point[],
  output: Output,
): Promise<PointReport[]> {
  const interrupt = new Interrupt();
  const onProgress = stepProgress(interrupt, output);
  const checked = new Map<string, Promise<void>>();
  const verify = async (files: readonly ExpectedFile[]): Promise<void> => {
    for (const file of files) {
      const step = `verifying ${basename(file.path)}`;
      if (!checked.has(file.path))
        checked.set(
          file.path,
          verifyFiles([file], (bytes, of) => onProgress(step, bytes, of)),
        );
      await checked.get(file.path);
    }
  };
  return whileUnpruned(directory, interrupt, async () => {
    const reports: PointReport[] = [];
    for (const point of choose()) reports.push(await report(point, verify));
    return reports;
  }).finally(() => interrupt.dispose());
}

async function report(
  { file, at }: Point,
  check: (files: readonly ExpectedFile[]) => Promise<void>,
): Promise<PointReport> {
  let known: Omit<PointReport, 'problem'> = {
    at: new Date(at).toISOString(),
    file,
    kind: null,
    consistency: null,
    bytes: null,
  };
  try {
    const { files, consistency = 'crash' } = manifestOf(file);
    const kind = files.some(({ parent }) => parent !== undefined) ? 'incremental' : 'full';
    known = { ...known, kind, consistency, bytes: files.reduce((sum, { bytes }) => sum + bytes, 0) };
    await check(files.flatMap((one) => chainOf(file, one)));
    return { ...known, problem: null };
  } catch (error) {
    const { code, detail } = asFalconError(error);
    if (code !== 'BACKUP_INVALID') throw error;
    return { ...known, problem: detail };
  }
}

/** Shuts a domain down for `falcon protect --reboot`. Disks that are no files of this host are mirrored first. */
import { ftruncateSync } from 'node:fs';
import { join } from 'node:path';

import { FinalMirrors } from '../../adapters/libvirt/final-mirrors.js';
import type { Domain, DomainInfo } from '../../adapters/libvirt/virsh.js';
import { Progress } from '../../lib/progress.js';
import type { Scratch } from '../../import/scratch.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { openFile } from '../../lib/open-file.js';
import { waitUntil } from '../../lib/time.js';
import type { Output } from '../output.js';
import type { PlannedDisk } from './inspect-storage.js';

interface Job {
  readonly domain: Domain;
  readonly info: DomainInfo;
  readonly interrupt: Interrupt;
  readonly output: Output;
}

/** Returns the disks, each of which is a file now. Errors: MIGRATION_FAILED, LIBVIRT_FAILED, QMP_FAILED, INTERRUPTED. */
export async function shutDownWithDisks(
  job: Job,
  disks: readonly PlannedDisk[],
  scratch: Scratch,
): Promise<readonly PlannedDisk[]> {
  const copies = disks.flatMap(({ from }) =>
    'node' in from ? [{ disk: from, path: emptyImage(scratch, from.bytes) }] : [],
  );
  if (copies.length === 0) {
    await shutDown(job);
    return disks;
  }
  const progress = new Progress(job.output, job.interrupt);
  const mirrors = new FinalMirrors(job.domain, job.info.uuid);
  {
    using _ = onExit(() => mirrors.close());
    await mirrors.start(copies, (status) => {
      job.interrupt.check();
      progress.report(status);
    });
    await shutDown(job);
    await mirrors.requireExact();
  }
  return disks.map((planned) => {
    const path = copies.find(({ disk }) => disk === planned.from)?.path;
    if (path === undefined) return planned;
    return { ...planned, from: { path, label: planned.label, format: 'raw', companions: [] } };
  });
}

function emptyImage(scratch: Scratch, bytes: number): string {
  const path = join(scratch.folder(), 'disk');
  using file = openFile(path, 'wx', 0o600);
  ftruncateSync(file.fd, bytes);
  return path;
}

async function shutDown({ domain, info, interrupt, output }: Job): Promise<void> {
  if ((await domain.state()) !== 'off') {
    output.say(`shutting ${info.name} down`);
    await domain.run('shutdown');
  }
  const isOff = async (): Promise<boolean> => {
    interrupt.check();
    return (await domain.state()) === 'off';
  };
  if (!(await waitUntil(isOff, { timeoutMs: bounds.guestShutdownMs, everyMs: bounds.pollMs })))
    throw new FalconError(
      'MIGRATION_FAILED',
      `${info.name} does not shut down; do that in the guest, and try again`,
    );
}

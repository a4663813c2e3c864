/** A QEMU's outgoing migration, independent of how its monitor is reached. */
import type { StepStatus } from '../../lib/step-status.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { sleep, waitUntil } from '../../lib/time.js';

export interface Monitor {
  execute(command: string, args?: Readonly<Record<string, unknown>>): Promise<unknown>;
}

/** It throws to abort. */
export type Report = (status: StepStatus) => void;

interface MigrationInfo {
  readonly status?: string;
  readonly 'error-desc'?: string;
  readonly ram?: { readonly remaining: number; readonly total: number };
}

const capabilities = ['auto-converge', 'return-path', 'pause-before-switchover'] as const;
type Capability = (typeof capabilities)[number];

const over = [undefined, 'none', 'completed', 'failed', 'cancelled'];
const pauseMs = 100;
/** Both ends are on one host, and QEMU's default is for networks. */
const bytesPerSecond = 2 ** 40;

export async function runState(monitor: Monitor): Promise<string> {
  return ((await monitor.execute('query-status')) as { readonly status: string }).status;
}

export async function startMigration(
  monitor: Monitor,
  uri: string,
  wanted: readonly Capability[],
): Promise<void> {
  await setCapabilities(monitor, wanted);
  await monitor.execute('migrate-set-parameters', {
    'max-bandwidth': bytesPerSecond,
    'downtime-limit': pauseMs,
  });
  if (await losesPages(monitor)) await monitor.execute('stop');
  await monitor.execute('migrate', { uri });
}

/** Errors: MIGRATION_FAILED. */
export async function awaitMigration(monitor: Monitor, wanted: string, report: Report): Promise<void> {
  for (; ; await sleep(bounds.handoverLookMs)) {
    const { status, ram, 'error-desc': why } = await infoOf(monitor);
    if (status === wanted) return;
    if (over.includes(status)) throw new FalconError('MIGRATION_FAILED', why ?? `the migration is ${status}`);
    if (ram !== undefined)
      report({ step: 'moving memory', bytes: ram.total - ram.remaining, ofBytes: ram.total });
  }
}

/** Cancels it if it runs. The guest may stay paused. */
export async function endMigration(monitor: Monitor): Promise<void> {
  await monitor.execute('migrate_cancel');
  await waitFor('the migration does not end', async () => over.includes((await infoOf(monitor)).status));
  await setCapabilities(monitor, []);
}

/** Errors: MIGRATION_FAILED. */
export async function waitFor(complaint: string, holds: () => Promise<boolean>): Promise<void> {
  if (!(await waitUntil(holds, { timeoutMs: bounds.libvirtRequestMs, everyMs: bounds.handoverLookMs })))
    throw new FalconError('MIGRATION_FAILED', complaint);
}

async function infoOf(monitor: Monitor): Promise<MigrationInfo> {
  return (await monitor.execute('query-migrate')) as MigrationInfo;
}

async function setCapabilities(monitor: Monitor, wanted: readonly Capability[]): Promise<void> {
  const states = capabilities.map((capability) => ({ capability, state: wanted.includes(capability) }));
  await monitor.execute('migrate-set-capabilities', { capabilities: states });
}

/** QEMU 7.2 does not reset an emulated CPU's TLB when it reads the dirty log, and so misses writes of a guest that runs. */
async function losesPages(monitor: Monitor): Promise<boolean> {
  const { enabled } = (await monitor.execute('query-kvm')) as { readonly enabled: boolean };
  const { qemu } = (await monitor.execute('query-version')) as { readonly qemu: { readonly major: number } };
  return !enabled && qemu.major < 10;
}

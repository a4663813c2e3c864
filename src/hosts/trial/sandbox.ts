/** Runs `falcon-host try-start` where the replica's daemon would run: in its unit's sandbox, or in its network namespace. */
import { execFile } from 'node:child_process';
import { existsSync, mkdtempDisposableSync, readFileSync, realpathSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';

import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { findingOf, type Finding } from '../../lib/finding.js';
import { repositoryRoot } from '../../lib/root.js';
import { hostedClusters } from '../unit.js';
import type { Start } from './start-steps.js';

const run = promisify(execFile);

const limiting =
  /^(Protect\w+|Private\w+|\w+Paths|Device\w+|Restrict\w+|SystemCall\w+|CapabilityBoundingSet|NoNewPrivileges|LockPersonality)=/;

/** The settings that limit a unit, from the output of `systemctl cat`, which includes the operator's drop-ins. */
export function sandboxOf(unit: string, { config, node }: Pick<Start, 'config' | 'node'>): string[] {
  const lines = unit.replaceAll('\\\n', ' ').split('\n');
  const settings = lines
    .map((line) => line.trim())
    .filter((line) => limiting.test(line))
    // A new cluster has no directory yet.
    .map((line) => line.replace(/(?<=[= ])(?=\/var\/lib\/falcon\/%i( |$))/, '-'))
    .map((line) => line.replaceAll('%i', config.cluster));
  // As in the drop-in that a start writes.
  return node.storage === undefined ? settings : [...settings, `ReadWritePaths="-${node.storage}"`];
}

/** The findings of the daemon's steps, after one that names their sandbox. null: the daemon would have none. */
export async function tryConfined(start: Start): Promise<Finding[] | null> {
  const { netns } = start.node;
  const subject = netns === null ? `the unit falcond@${start.config.cluster}` : `the namespace ${netns}`;
  try {
    if (netns !== null && !existsSync(`/run/netns/${netns}`)) return null;
    const findings = await (netns === null ? tryInUnit(start) : tryInNamespace(netns, start));
    const where = netns === null ? 'that of its unit' : 'its network namespace';
    return findings && [findingOf('sandbox', 'good', where), ...findings];
  } catch (error) {
    const remedy =
      netns === null
        ? 'see the journal for systemd-run, and the drop-ins in systemctl cat'
        : 'run it as root, or recreate the namespace with falcon down and falcon up';
    const found = `the start cannot be tried in ${subject}: ${causeOf(error)}`;
    return [findingOf('sandbox', 'bad', found, remedy, { subject })];
  }
}

/** The message of a failed program begins with its whole command line. */
function causeOf(error: unknown): string {
  const { stderr, code, signal } = error as { stderr?: string; code?: unknown; signal?: string | null };
  if (stderr === undefined || typeof code === 'string') return messageOf(error);
  return stderr.trim().split('\n').at(-1) || `it ended with ${signal ?? `status ${String(code)}`}`;
}

async function tryInNamespace(netns: string, start: Start): Promise<Finding[]> {
  const program = [process.execPath, join(repositoryRoot, 'dist/src/hosts/main.js'), 'try-start'];
  const running = run('ip', ['netns', 'exec', netns, ...program], { timeout: bounds.hostFactsMs });
  running.child.stdin?.on('error', () => undefined).end(JSON.stringify(start));
  return JSON.parse((await running).stdout) as Finding[];
}

/** Files carry the input and the output, since `systemd-run --pipe` needs D-Bus. */
async function tryInUnit(start: Start): Promise<Finding[] | null> {
  const hosted = [hostedClusters, ...(existsSync(hostedClusters) ? [realpathSync(hostedClusters)] : [])];
  if (!hosted.includes(dirname(start.directory)) || !existsSync('/run/systemd/system')) return null;
  const name = `falcond@${start.config.cluster}.service`;
  const systemctl = async (...words: string[]): Promise<string> =>
    (await run('systemctl', [...words, name], { timeout: bounds.hostFactsMs })).stdout;
  // Without the package's unit, the daemon is started directly.
  if ((await systemctl('show', '--property=LoadState', '--value')).trim() === 'not-found') return null;
  const unit = await systemctl('cat');
  using folder = mkdtempDisposableSync('/run/falcon-trial-');
  const [input, output] = [join(folder.path, 'input'), join(folder.path, 'output')];
  writeFileSync(input, JSON.stringify(start), { mode: 0o600 });
  const properties = [
    ...sandboxOf(unit, start),
    ...[`StandardInput=file:${input}`, `StandardOutput=file:${output}`, 'StandardError=journal'],
    `TimeoutStartSec=${bounds.hostFactsMs}ms`,
  ];
  await run('systemd-run', [
    ...['--quiet', '--collect', '--service-type=oneshot'],
    ...properties.map((property) => `--property=${property}`),
    ...['/usr/bin/falcon-host', 'try-start'],
  ]);
  return JSON.parse(readFileSync(output, 'utf8')) as Finding[];
}

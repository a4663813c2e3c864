/** Runs `falcon-host try-start` where the replica's daemon would run: in its unit's sandbox, or in its network namespace. */
import { execFile } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';

import { bounds } from '../../lib/bounds.js';
import type { Finding } from '../../lib/finding.js';
import { says } from '../../lib/processes.js';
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

/** null: the daemon would see what this process sees, or its sandbox cannot be entered. */
export async function tryConfined(start: Start): Promise<Finding[] | null> {
  const { netns } = start.node;
  try {
    if (netns === null) return await tryInUnit(start);
    return existsSync(`/run/netns/${netns}`) ? await tryInNamespace(netns, start) : null;
  } catch {
    return null;
  }
}

async function tryInNamespace(netns: string, start: Start): Promise<Finding[]> {
  const program = [process.execPath, join(repositoryRoot, 'dist/src/hosts/main.js'), 'try-start'];
  const running = run('ip', ['netns', 'exec', netns, ...program], { timeout: bounds.hostFactsMs });
  running.child.stdin?.on('error', () => undefined).end(JSON.stringify(start));
  return JSON.parse((await running).stdout) as Finding[];
}

/** Files carry the input and the output, since `systemd-run --pipe` needs D-Bus. */
async function tryInUnit(start: Start): Promise<Finding[] | null> {
  const isHosted = [hostedClusters, realpathSync(hostedClusters)].includes(dirname(start.directory));
  if (!isHosted || !existsSync('/run/systemd/system')) return null;
  const unit = says('systemctl', 'cat', `falcond@${start.config.cluster}.service`);
  if (unit === null) return null;
  const folder = mkdtempSync('/run/falcon-trial-');
  try {
    const [input, output] = [join(folder, 'input'), join(folder, 'output')];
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
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

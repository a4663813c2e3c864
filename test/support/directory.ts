/** Temporary directories for tests. Their paths are short: sockets live in them. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { basename, dirname, resolve } from 'node:path';

interface Teardown {
  teardown(handler: () => void): void;
  passing?(): boolean;
}

/** A fresh directory that goes away with the test. */
export function temporaryDirectory(t: Teardown): string {
  const directory = mkdtempSync('/tmp/falcon-test-');
  // The VMs of a test stay out of its user's registry.
  process.env['FALCON_REGISTRY'] ??= directoryOfThisProcess('/tmp/falcon-test-registry');
  // Nor do they wait for the resyncs of another test's VMs.
  process.env['FALCON_TURNS'] ??= directoryOfThisProcess('/dev/shm/.falcon-test-turns');
  t.teardown(() => {
    if (t.passing?.() !== true) keepLogs(directory);
    rmSync(directory, { recursive: true, force: true });
  });
  return directory;
}

/** Copies the logs below `directory` into $LOGS, which cluster/build/run-test keeps if the file fails. */
export function keepLogs(directory: string): void {
  const target = process.env['LOGS'];
  if (target === undefined || !existsSync(directory)) return;
  const logs = [
    '-type',
    'f',
    '-regextype',
    'egrep',
    '-regex',
    String.raw`.*(\.(log|jsonl)(\.[0-9]+)?|/falcon\.json)`,
  ];
  const copy = ['-exec', 'cp', '--parents', '--target-directory', resolve(target), '{}', '+'];
  spawnSync('find', [basename(directory), ...logs, ...copy], { cwd: dirname(directory) });
}

function directoryOfThisProcess(prefix: string): string {
  const directory = `${prefix}-${process.pid}`;
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/** Temporary directories for tests. Their paths are short: sockets live in them. */
import { mkdtempSync, rmSync } from 'node:fs';

interface Teardown {
  teardown(handler: () => void): void;
}

/** A fresh directory that goes away with the test. */
export function temporaryDirectory(t: Teardown): string {
  const directory = mkdtempSync('/tmp/falcon-test-');
  // The VMs of a test stay out of its user's registry.
  process.env['FALCON_REGISTRY'] ??= registryOfThisProcess();
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

function registryOfThisProcess(): string {
  const registry = `/tmp/falcon-test-registry-${process.pid}`;
  process.once('exit', () => rmSync(registry, { recursive: true, force: true }));
  return registry;
}

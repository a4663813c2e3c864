/** Replaces src/adapters/archive/archive-tool.ts: it looks for qemu-img once, and not before each point. */
import { requireBackupTools as requireReal } from '../../../../src/adapters/archive/archive-tool.js';

export * from '../../../../src/adapters/archive/archive-tool.js';

requireReal();

export function requireBackupTools(): void {
  return undefined;
}

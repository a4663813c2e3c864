import type { CoreOptions } from '../consensus/types.js';
import type { ReleaseMode } from '../lib/release-mode.js';
import { ComparedRelease } from './compared.js';
import type { InSyncSet } from '../guest/in-sync.js';
import { Release } from './release.js';
import type { ReleasePolicy, ReleasePorts } from './release.js';
import type { StateTransfer } from './state-transfer.js';

/** null: output leaves as the guest gives it. */
export function makeRelease(
  mode: ReleaseMode,
  options: Pick<CoreOptions, 'self' | 'members'>,
  set: InSyncSet,
  { transfer, ...others }: Omit<ReleasePorts, 'sync'> & { readonly transfer: StateTransfer },
): ReleasePolicy | null {
  if (mode === 'immediate') return null;
  const ports: ReleasePorts = { ...others, sync: (peer, reason) => transfer.ask(peer, reason) };
  return mode === 'compared' ? new ComparedRelease(options, set, ports) : new Release(options, set, ports);
}

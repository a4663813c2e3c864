/** The version of Debian's source package from which a QEMU was built, and whether Debian has a newer one. */
import { dirname, join } from 'node:path';

import { readTrimmed } from '../../lib/optional-file.js';
import { says } from '../../lib/processes.js';
import { builtBinaryOf, type QemuNeeds } from './guest-files.js';

/** `qemu`: the binary; null or absent: Falcon's own. */
export interface ConfiguredVm extends Pick<QemuNeeds, 'domain'> {
  readonly kind: 'qemu' | 'none';
  readonly qemu?: string | null;
}

/** Without the epoch, as in `7.2+dfsg-7+deb12u18`. null: cluster/qemu/build did not make this binary. */
export function qemuVersionOf(binary: string): string | null {
  return readTrimmed(join(dirname(binary), 'source-version'));
}

/** The QEMU that a daemon started now would use. Builds nothing. */
export function installedQemu(vm: ConfiguredVm | null): string | null {
  if (vm !== null && vm.kind !== 'qemu') return null;
  return builtBinaryOf({ qemu: vm?.qemu ?? null, domain: vm?.domain });
}

export function installedQemuVersion(vm: ConfiguredVm | null): string | null {
  const binary = installedQemu(vm);
  return binary === null ? null : qemuVersionOf(binary);
}

/** The newer version of the same series in this host's apt lists, or null. */
export function newerQemuVersion(installed: string): string | null {
  const shown = says('apt-cache', 'show', '--no-all-versions', 'qemu-system-x86') ?? '';
  // +bN marks a rebuild of the same source.
  const known = /^Version: (?:\d+:)?(\S+?)(?:\+b\d+)?$/m.exec(shown)?.[1];
  if (known === undefined || seriesOf(known) !== seriesOf(installed)) return null;
  return says('dpkg', '--compare-versions', known, 'gt', installed) === null ? null : known;
}

function seriesOf(version: string): string | undefined {
  return /^\d+\.\d+/.exec(version)?.[0];
}

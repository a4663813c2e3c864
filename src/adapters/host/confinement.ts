/** The security modules and the firewall service of a host, as far as they can get in a replica's way. */
import { readTrimmed } from '../../lib/optional-file.js';
import { says } from '../../lib/processes.js';

export interface Confinement {
  readonly selinuxEnforces: boolean;
  /** The names of the AppArmor profiles that are enforced. */
  readonly apparmorProfiles: readonly string[];
  /** The TCP ports that firewalld's active zones open, like `7400-7499`. null: it does not run. */
  readonly firewalldPorts: readonly string[] | null;
}

export function confinement(): Confinement {
  const profiles = readTrimmed('/sys/kernel/security/apparmor/profiles') ?? '';
  return {
    selinuxEnforces: readTrimmed('/sys/fs/selinux/enforce') === '1',
    apparmorProfiles: [...profiles.matchAll(/^(.*(?:falcon|swtpm).*) \(enforce\)$/gm)].map(
      ([, name]) => name!,
    ),
    firewalldPorts: says('firewall-cmd', '--state') === 'running' ? firewalldPorts() : null,
  };
}

function firewalldPorts(): string[] {
  const zones = says('firewall-cmd', '--get-active-zones')?.match(/^\S+/gm) ?? [];
  return zones.flatMap((zone) => {
    if (says('firewall-cmd', '--permanent', `--zone=${zone}`, '--get-target') === 'ACCEPT')
      return ['1-65535'];
    return says('firewall-cmd', `--zone=${zone}`, '--list-ports')?.match(/[\d-]+(?=\/tcp)/g) ?? [];
  });
}

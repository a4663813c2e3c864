/** The security modules and the firewall service of a host, as far as they can get in a replica's way. */
import { readTrimmed } from '../../lib/optional-file.js';
import { says } from '../../lib/processes.js';

export interface FirewallZone {
  readonly name: string;
  /** It also has every interface that no zone names. */
  readonly isDefault: boolean;
  readonly interfaces: readonly string[];
  readonly sources: readonly string[];
  /** Its open TCP ports, like `7400-7499`. */
  readonly ports: readonly string[];
}

/** Types, such as `bin_t`. */
export interface SelinuxLabels {
  /** The domain of the replica's daemon; null: it does not run. */
  readonly daemon: string | null;
  /** Of the program that systemd starts; null: the package is not installed. */
  readonly launcher: string | null;
}

export interface Confinement {
  readonly selinuxEnforces: boolean;
  /** Absent: SELinux is disabled. */
  readonly selinux?: SelinuxLabels;
  /** The names of the AppArmor profiles that are enforced. */
  readonly apparmorProfiles: readonly string[];
  /** The active zones. Absent: firewalld does not run. */
  readonly firewalldZones?: readonly FirewallZone[];
  /** The TCP ports that any of them opens. Only `doctor` of release 0.4.0 reads it. */
  readonly firewalldPorts?: readonly string[] | null;
}

export const daemonLauncher = '/usr/libexec/falcon/falcond';

/** `daemon`: the pid of the replica's; null: there is none. */
export function confinement(daemon: number | null): Confinement {
  const profiles = readTrimmed('/sys/kernel/security/apparmor/profiles') ?? '';
  const enforces = readTrimmed('/sys/fs/selinux/enforce');
  const zones = says('firewall-cmd', '--state') === 'running' ? firewalldZones() : null;
  return {
    selinuxEnforces: enforces === '1',
    ...(enforces !== null && { selinux: selinuxLabels(daemon) }),
    apparmorProfiles: [...profiles.matchAll(/^(.*(?:falcon|swtpm).*) \(enforce\)$/gm)].map(
      ([, name]) => name!,
    ),
    firewalldPorts: zones?.flatMap(({ ports }) => ports) ?? null,
    ...(zones !== null && { firewalldZones: zones }),
  };
}

function selinuxLabels(daemon: number | null): SelinuxLabels {
  // A context is USER:ROLE:TYPE:LEVEL.
  const typeOf = (context: string | null): string | null => context?.match(/[^:\0]+/g)?.[2] ?? null;
  return {
    daemon: daemon === null ? null : typeOf(readTrimmed(`/proc/${daemon}/attr/current`)),
    launcher: typeOf(says('stat', '--format=%C', daemonLauncher)),
  };
}

function firewalldZones(): FirewallZone[] {
  const listed = says('firewall-cmd', '--get-active-zones') ?? '';
  return zonesIn(listed, says('firewall-cmd', '--get-default-zone')).map((zone) => ({
    ...zone,
    ports: portsOf(zone.name),
  }));
}

/** `listed`: by `firewall-cmd --get-active-zones`, which may omit the default zone. */
export function zonesIn(listed: string, defaultZone: string | null): Omit<FirewallZone, 'ports'>[] {
  const zones = (listed.match(/^\S.*(?:\n .*)*/gm) ?? []).map((text) => {
    const field = (name: string): string[] =>
      new RegExp(`^ +${name}:(.*)`, 'm').exec(text)?.[1]?.match(/\S+/g) ?? [];
    const name = text.split(/\s/)[0]!;
    return {
      name,
      isDefault: name === defaultZone,
      interfaces: field('interfaces'),
      sources: field('sources'),
    };
  });
  if (defaultZone === null || zones.some(({ isDefault }) => isDefault)) return zones;
  return [...zones, { name: defaultZone, isDefault: true, interfaces: [], sources: [] }];
}

function portsOf(zone: string): string[] {
  const settings = says('firewall-cmd', `--info-zone=${zone}`) ?? '';
  // libvirt's zone accepts what it forwards, and has a rule that rejects what is for the host.
  const rejectsRest = /^\s*rule (priority="\d+" )?(reject|drop)\s*$/m.test(settings);
  if (/^ +target: ACCEPT$/m.test(settings) && !rejectsRest) return ['1-65535'];
  return /^ +ports:.*/m.exec(settings)?.[0].match(/[\d-]+(?=\/tcp)/g) ?? [];
}

/** What a host's distribution may put in a replica's way, and the age of its Node.js. */
import type { HostFacts } from '../../adapters/host-facts.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { isTpm } from '../../lib/disks.js';

export type Judged = readonly [state: 'good' | 'warning' | 'bad', found: string, remedy?: string];

const firstPort = 7400;

/** Even releases have three years of support, and odd ones eight months. From 27 on there is one each year, like the even ones before. */
export function nodeEndOfLife(major: number): Date {
  if (major >= 27) return new Date(Date.UTC(2003 + major, 3, 30));
  const year = 2013 + Math.ceil(major / 2);
  return new Date(major % 2 === 0 ? Date.UTC(year + 3, 3, 30) : Date.UTC(year, 5, 1));
}

export function nodeJs({ node, timeMs }: HostFacts): Judged {
  const major = Number(node.split('.')[0]);
  if (!(major >= 20)) return ['bad', node, 'install Node.js 20 or newer'];
  const end = nodeEndOfLife(major);
  if (timeMs <= end.getTime()) return ['good', node];
  return [
    'warning',
    `${node}, which has had no security updates since ${end.toISOString().slice(0, 10)}`,
    'install a newer package of Falcon, or a Node.js that is supported',
  ];
}

/** Only what is active on the host is listed. */
export function confinementChecks(
  { confinement, systemSwtpm = false }: HostFacts,
  config: ClusterConfig | null,
  node: NodeConfig | null,
): Record<string, Judged> {
  if (confinement === undefined) return {};
  const { selinuxEnforces, apparmorProfiles, firewalldPorts } = confinement;
  const needsTpm = config === null || (config.vm.kind === 'qemu' && config.vm.disks.some(isTpm));
  const profiles = apparmorProfiles.filter((name) => name.includes('falcon') || (systemSwtpm && needsTpm));
  return {
    ...(selinuxEnforces && { SELinux: selinux }),
    ...(profiles.length > 0 && { AppArmor: apparmor(profiles) }),
    ...(firewalldPorts !== null && { firewalld: firewalld(firewalldPorts, node?.port ?? firstPort) }),
  };
}

const selinux: Judged = [
  'warning',
  'enforcing, and Falcon has no policy',
  'if a replica does not start or falcon protect fails, look for denials with ausearch -m avc -ts recent',
];

function apparmor(profiles: readonly string[]): Judged {
  return [
    'warning',
    `enforces the profile ${profiles.join(', ')}`,
    "it may deny the guest's files: install Falcon's package, which has its own swtpm, or use aa-complain",
  ];
}

function firewalld(open: readonly string[], port: number): Judged {
  const covers = (range: string): boolean => {
    const [first = 0, last = first] = range.split('-').map(Number);
    return first <= port && port <= last;
  };
  if (open.some(covers)) return ['good', `opens TCP port ${port}`];
  return [
    'warning',
    `no active zone lists TCP port ${port}`,
    'firewall-cmd --permanent --add-port=7400-7499/tcp && firewall-cmd --reload',
  ];
}

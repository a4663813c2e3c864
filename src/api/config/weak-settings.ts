/** The settings of a VM that switch one of README's guarantees off. */
import type { ClusterConfig } from './config.js';

/** One sentence for each. */
export function weakSettingsOf({ vm, output, durability, guard }: ClusterConfig): string[] {
  if (vm.kind !== 'qemu') return [];
  const loses = 'a failover can lose what clients were told';
  const ports = output.ports.filter(({ release }) => release === 'immediate').map(({ port }) => port);
  const found: string[] = [];
  if (output.release === 'immediate') found.push(`output.release is immediate, so ${loses}`);
  if (ports.length > 0) found.push(`output.ports is immediate for ${ports.join(', ')}, so ${loses} there`);
  if (durability === 'memory')
    found.push('durability is memory, so a power cut on all hosts can lose acknowledged writes');
  if (guard.lanProbe === false)
    found.push('guard.lanProbe is false, so a backup without a LAN counts as ready');
  return found;
}

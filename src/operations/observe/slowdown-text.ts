/** Words what slows the replicas down. */
import type { ReplicaStatus, Slowdown } from '../../api/admin/status.js';
import { listed } from '../../lib/names.js';

const causes: Readonly<Record<Slowdown['code'], string>> = {
  CPU_SHORTAGE: 'CPU shortage',
  STORAGE_SLOW: 'slow storage',
  LINK_SLOW: 'slow links',
};

/** Like `slow storage on h1, h2 (an fsync takes 100 ms)`. Members with the same detail share one text. */
export function slowdownTexts(replicas: readonly Pick<ReplicaStatus, 'node' | 'slowdowns'>[]): string[] {
  const all = replicas.flatMap(({ node, slowdowns }) => slowdowns.map((one) => ({ ...one, node })));
  return Object.entries(causes).flatMap(([code, cause]) => {
    const found = all.filter((one) => one.code === code);
    const groups = [...new Set(found.map(({ detail }) => detail))].map((detail) => {
      const nodes = found.filter((one) => one.detail === detail).map(({ node }) => node);
      return `${nodes.join(', ')} (${detail})`;
    });
    return groups.length === 0 ? [] : [`${cause} on ${listed(groups)}`];
  });
}

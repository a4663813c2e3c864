/** An operator's requests to the scrub. */
import type { AdminHandlers } from '../../api/admin/server.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { sleep } from '../../lib/time.js';
import { noteDisksEqual } from '../archive/chains.js';
import type { Parts } from '../parts.js';
import { backup } from './requests.js';

type Handlers = Pick<AdminHandlers, 'scrub' | 'check-disks' | 'disks-equal'>;

export function scrubHandlers({ stored, engine, scrub, sources }: Parts): Handlers {
  /** Errors: VERIFY_REFUSED, those of `backup`. */
  const begin = (names: readonly string[]): number => {
    const cluster = { ...stored.cluster, config: stored.running.current };
    const nodes = [...new Set(names)].map((node) => backup(cluster, engine, { node }));
    if (scrub === null) throw new FalconError('VERIFY_REFUSED', 'the VM has no disks');
    return scrub.request(nodes);
  };
  return {
    scrub: ({ nodes }) => ({ number: begin(nodes) }),
    async 'check-disks'({ node }) {
      const number = begin([node]);
      for (;;) {
        await sleep(bounds.scrubPollMs);
        const pass = sources().scrub()?.pass;
        if (pass?.number !== number || !pass.requested)
          throw new FalconError('VERIFY_ABANDONED', 'the pass was replaced by another, or cannot continue');
        if (pass.ended) return pass.results[0]!;
      }
    },
    async 'disks-equal'() {
      await noteDisksEqual(engine);
      return {};
    },
  };
}

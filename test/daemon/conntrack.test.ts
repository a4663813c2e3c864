/** Stale connection tracking, in this machine's kernel. */
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { runLong } from '../support/live-cluster.js';
import { whyNoNamespaces } from '../support/network.js';

const skip = whyNoNamespaces() ?? false;

void t.test(
  "the VM's connections hang on stale entries, and continue once those are cleared",
  { skip },
  async (t) => {
    const inside = join(repositoryRoot, 'dist/test/support/conntrack-inside.js');
    const { status, out, err } = await runLong('unshare', ['--net', process.execPath, inside], {}, 25_000);
    t.equal(status, 0, err);
    t.same(JSON.parse(out), {
      stalled: true,
      // To and from the VM over IPv4 and IPv6, and an unanswered SYN.
      cleared: 5,
      ofVm: Array.from({ length: 4 }, () => ({ checksWindow: false, expires: true })),
      others: [{ checksWindow: true, expires: false }],
    });
  },
);

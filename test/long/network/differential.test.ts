/** The same scenarios on plain QEMU, and on Falcon with passive and with active backups. */
import t from 'tap';

import { runScenarios } from '../../support/network-suite/scenarios.js';
import { Site } from '../../support/network-suite/site.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 900_000;
t.setTimeout(3 * timeout);

for (const kind of ['plain', 'passive', 'active'] as const) {
  void t.test(kind, { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
    await runScenarios(t, await Site.start(t, kind), 2);
  });
}

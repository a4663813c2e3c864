/** The same scenarios on plain QEMU, and on Falcon with passive and with active backups. */
import t from 'tap';

import { containers, prepare, programs, transfers } from '../../support/network-suite/programs.js';
import { resets } from '../../support/network-suite/resets.js';
import { runScenarios } from '../../support/network-suite/scenario.js';
import { basics } from '../../support/network-suite/scenarios.js';
import { connectionsMax, Site } from '../../support/network-suite/site.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 900_000;
t.setTimeout(3 * timeout);

for (const kind of ['plain', 'passive', 'active'] as const) {
  void t.test(kind, { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
    const site = await Site.start(t, { kind, image: 'router', vm: { connectionsMax } });
    // The resets come first, while the flow table has room.
    await runScenarios(t, site, { ...resets, ...basics });
    await prepare(site);
    await runScenarios(t, site, programs);
    await runScenarios(t, site, transfers);
    await runScenarios(t, site, { "a bridge with containers' MAC addresses": containers });
  });
}

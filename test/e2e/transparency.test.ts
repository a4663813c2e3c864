/** Networks and disk work across a failover, on default settings. long/network has the same on plain QEMU and with each kind of backup. */
import t from 'tap';

import { runScenarios } from '../support/network-suite/scenario.js';
import { basics } from '../support/network-suite/scenarios.js';
import { connectionsMax, Site } from '../support/network-suite/site.js';
import { whyNoNamespaces } from '../support/network.js';

const timeout = 900_000;
t.setTimeout(timeout);

void t.test('a guest does not notice Falcon', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  await runScenarios(t, await Site.start(t, { kind: 'auto', vm: { connectionsMax } }), basics);
});

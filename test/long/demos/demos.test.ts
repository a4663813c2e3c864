/** The demo with more hosts, another network and other services. An installed system: test/long/lifecycle/installed-system. */
import t from 'tap';

import { expectDemo, expectService } from '../../support/demos.js';
import { whyNoNamespaces } from '../../support/network.js';

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
t.setTimeout(590_000);

t.test('five hosts, two kills', skip, (t) => expectDemo(t, { SEED: '8', HOSTS: '5', KILLS: '2' }, 5, 2));
t.test('a LAN that learns, and a client that rests', skip, (t) =>
  expectDemo(t, { SEED: '9', LAN: 'learn', IDLE: '8' }, 3, 1),
);
for (const service of ['ssh', 'https', 'outgoing'] as const)
  t.test(`sessions outlive their hosts: ${service}`, skip, (t) => expectService(t, service));

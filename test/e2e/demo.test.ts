/** The demo, as its users run it. Other hosts, networks and services: test/long/demos/demos. */
import t from 'tap';

import { demo, expectDemo } from '../support/demos.js';
import { runLong } from '../support/live-cluster.js';
import { whyNoNamespaces } from '../support/network.js';

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
t.setTimeout(590_000);

t.test('three hosts, one kill', skip, (t) => expectDemo(t, { SEED: '7' }, 3, 1));

t.test('wrong usage', async (t) => {
  t.match(await runLong(demo, ['--help']), { status: 0, out: /KILLS/ });
  t.match(await runLong(demo, [], { HOSTS: '3', KILLS: '2', REVIVE: '0', JSON: '1' }), {
    status: 2,
    err: /USAGE/,
    out: /"ok":false/,
  });
});

/** The demo, as its users run it. Other hosts, networks and services: test/long/demos/demos. */
import { spawn } from 'node:child_process';

import t from 'tap';

import { demo, expectDemo, trackDemo } from '../support/demos.js';
import { runLong } from '../support/live-cluster.js';
import { whyNoNamespaces } from '../support/network.js';

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
t.setTimeout(590_000);

t.test('three hosts, one kill', skip, (t) => expectDemo(t, { SEED: '7' }, 3, 1));

t.test('ctrl-C in the middle', skip, async (t) => {
  const tracked = trackDemo(t);
  // A process group of its own, as a terminal makes one: the signal reaches all of it.
  const child = spawn(demo, [], {
    stdio: ['ignore', 'pipe', 'pipe'],
    detached: true,
    env: { ...process.env, ...tracked.env, SEED: '7' },
  });
  const ended = new Promise<number | null>((resolve) => child.once('close', (code) => resolve(code)));
  let said = '';
  child.stdout.resume();
  const writing = new Promise<void>((resolve) => {
    child.stderr.on('data', (chunk: Buffer) => {
      said += chunk.toString();
      if (said.includes('demo: writing')) resolve();
    });
  });
  await Promise.race([writing, ended]);
  process.kill(-child.pid!, 'SIGINT');
  t.equal(await ended, 130, said.slice(-2000));
  t.match(said, /INTERRUPTED/);
  t.same(tracked.leftovers(), []);
});

t.test('wrong usage', async (t) => {
  t.match(await runLong(demo, ['--help']), { status: 0, out: /KILLS/ });
  t.match(await runLong(demo, [], { HOSTS: '3', KILLS: '2', REVIVE: '0', JSON: '1' }), {
    status: 2,
    err: /USAGE/,
    out: /"ok":false/,
  });
});

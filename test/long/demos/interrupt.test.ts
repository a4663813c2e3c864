/** An interrupted demo leaves nothing behind. */
import { spawn } from 'node:child_process';

import t from 'tap';

import { demo, trackDemo } from '../../support/demos.js';
import { whyNoNamespaces } from '../../support/network.js';

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
t.setTimeout(590_000);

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

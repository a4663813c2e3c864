/** Which uncaught errors end the daemon. */
import { spawnSync } from 'node:child_process';

import t from 'tap';

const sideJob = new URL('../../src/lib/side-job.js', import.meta.url).href;

function run(body: string) {
  const script = `
    import { open } from 'node:fs/promises';
    import { setTimeout as sleep } from 'node:timers/promises';
    import { routeUncaughtErrors } from ${JSON.stringify(sideJob)};
    routeUncaughtErrors(() => process.exit(70));
    ${body}`;
  const options = ['--expose-gc', '--input-type=module', '--eval', script];
  // tap turns warnings off through NODE_OPTIONS.
  return spawnSync(process.execPath, options, { encoding: 'utf8', env: {} });
}

void t.test('a file that was left open is a warning', async (t) => {
  const leak = `
    await open('/dev/null').then(() => undefined);
    for (let round = 0; round < 3; round++) await sleep(1).then(() => gc());
    await sleep(1);`;
  t.match(run(leak), { status: 0, stderr: /closed during garbage collection/ });
});

void t.test('any other error ends the process, also with the same code', async (t) => {
  const thrown = `setImmediate(() => { throw Object.assign(new Error('other'), { code: 'ERR_INVALID_STATE' }); });`;
  t.equal(run(thrown).status, 70);
});

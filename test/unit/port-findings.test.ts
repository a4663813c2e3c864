/** The test whether members reach each other's ports. */
import t from 'tap';

import type { Host } from '../../src/hosts/host.js';
import { FalconError } from '../../src/lib/errors.js';
import { blockedText, portFindings } from '../../src/operations/port-findings.js';

const nodes = [1, 2, 3].map((n) => ({ name: `h${n}`, address: `10.0.0.${n}`, port: 7400 }));

void t.test('a blocked port is named, with the hosts that cannot reach it', async (t) => {
  const hostOf = (name: string): Pick<Host, 'probePort'> => ({
    probePort: async ({ step, address }) =>
      step === 'dial' && name === 'h1' && address === '10.0.0.2' ? 'no answer in 3 s' : null,
  });
  const findings = await portFindings(hostOf, nodes);
  t.same(
    findings.map(({ state }) => state),
    ['good', 'bad', 'good'],
  );
  t.equal(blockedText(findings), 'TCP port 7400 of 10.0.0.2 is blocked for h1 (no answer in 3 s)');
});

void t.test('a host of an older release is not tested, and tests nobody', async (t) => {
  const hostOf = (name: string): Pick<Host, 'probePort'> => ({
    probePort: () =>
      name === 'h3' ? Promise.reject(new FalconError('METHOD_UNKNOWN', 'port-probe')) : Promise.resolve(null),
  });
  t.match(await portFindings(hostOf, nodes), [{ state: 'good' }, { state: 'good' }, { state: 'warning' }]);
});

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

void t.test('a path to a member that cannot be probed is never passed over in silence', async (t) => {
  const faultsWith = async (code: 'HOST_UNREACHABLE' | 'HOST_RESTRICTED'): Promise<string[]> => {
    const hostOf = (name: string): Pick<Host, 'probePort'> => ({
      probePort: () => (name === 'h1' ? Promise.reject(new FalconError(code)) : Promise.resolve(null)),
    });
    const findings = await portFindings(hostOf, nodes, ['h3']);
    return findings.flatMap(({ code, subject, state }) =>
      state === 'good' ? [] : `${state} ${code} ${subject}`,
    );
  };
  t.strictSame(await faultsWith('HOST_UNREACHABLE'), ['warning peer h1']);
  t.strictSame(await faultsWith('HOST_RESTRICTED'), ['bad peer h1']);
});

void t.test('an address that its host lacks is the one cause, and no firewall is blamed', async (t) => {
  const hostOf = (name: string): Pick<Host, 'probePort'> => ({
    probePort: async ({ step, address }) => {
      if (step === 'listen') return name === 'h2' ? `has no address ${address}` : null;
      return step === 'dial' && (name === 'h2' || address === '10.0.0.2') ? 'EADDRNOTAVAIL' : null;
    },
  });
  t.equal(blockedText(await portFindings(hostOf, nodes)), 'h2 has no address 10.0.0.2');
});

void t.test('a missing route is named, and only the paths of the subjects are tried', async (t) => {
  const hostOf = (name: string): Pick<Host, 'probePort'> => ({
    probePort: async ({ step, address }) =>
      step === 'dial' && address === '10.0.0.1' ? `ENETUNREACH` : null,
    ...(name === 'h4' && { probePort: () => Promise.reject(new FalconError('HOST_UNREACHABLE', name)) }),
  });
  const all = [...nodes, { name: 'h4', address: '10.0.0.4', port: 7400 }];
  const findings = await portFindings(hostOf, all, ['h3']);
  t.equal(blockedText(findings), 'h3 has no route to 10.0.0.1');
  t.notMatch(findings.map(({ remedy }) => remedy).join(), /firewall/);
});

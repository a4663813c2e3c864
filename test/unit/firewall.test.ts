/** What a firewall does with frames for a VM on this host's bridge, by what nft and iptables list. */
import t from 'tap';

import {
  dropsInvalid,
  familiesDroppingInvalid,
  forwards,
  verdictsOf,
} from '../../src/adapters/host/firewall.js';

/** As nft 1.0.6 lists a table with a chain at `hook`. */
function listed(family: string, policy: string, rules: readonly object[][], hook = 'forward'): string {
  const chain = { family, table: 'x', name: 'f' };
  return JSON.stringify({
    nftables: [
      { metainfo: { version: '1.0.6', release_name: 'Lester Gooch #5', json_schema_version: 1 } },
      { table: { family, name: 'x', handle: 1 } },
      { chain: { ...chain, handle: 1, type: 'filter', hook, prio: 0, policy } },
      ...rules.map((expr, i) => ({ rule: { family, table: 'x', chain: 'f', handle: i + 2, expr } })),
    ],
  });
}

const counter = { counter: { packets: 0, bytes: 0 } };
const reject = { reject: { type: 'icmpx', expr: 'port-unreachable' } };
const fromOne = { match: { op: '==', left: { meta: { key: 'iifname' } }, right: 'eth0' } };
const open = { forwarded: true, bridged: true };

t.test('nftables', (t) => {
  t.same(verdictsOf(listed('ip', 'accept', [])), open);
  t.same(verdictsOf(listed('ip', 'drop', [])), { forwarded: false, bridged: true });
  t.same(verdictsOf(listed('ip', 'drop', [], 'input')), open, 'about the host itself');
  t.same(verdictsOf(listed('bridge', 'drop', [])), { forwarded: true, bridged: false });
  t.same(verdictsOf(listed('inet', 'accept', [[counter, reject]])), { forwarded: false, bridged: true });
  t.same(verdictsOf(listed('inet', 'accept', [[fromOne, counter, reject]])), open, 'some of it');
  t.same(verdictsOf(listed('inet', 'accept', [[counter, { accept: null }]])), open);
  t.end();
});

t.test('rules that drop invalid packets', (t) => {
  const state = { ct: { key: 'state' } };
  const match = (right: unknown): object => ({ match: { op: 'in', left: state, right } });
  const drop = { drop: null };
  const map = {
    vmap: {
      key: state,
      data: {
        set: [
          ['established', { accept: null }],
          ['invalid', drop],
        ],
      },
    },
  };
  const found = (family: string, rule: object[], hook?: string): string[] =>
    familiesDroppingInvalid(listed(family, 'accept', [rule], hook));
  t.same(found('ip', [match('invalid'), counter, drop]), ['ip']);
  t.same(found('bridge', [map]), ['bridge']);
  t.same(found('inet', [match('invalid'), drop], 'input'), [], 'about the host itself');
  t.same(found('inet', [match('new'), drop]), []);
  t.ok(dropsInvalid('-P FORWARD ACCEPT\n-A PVEFW-FORWARD -m conntrack --ctstate INVALID -j DROP\n'));
  t.notOk(dropsInvalid('-A INPUT -m conntrack --ctstate INVALID -j DROP\n'));
  t.end();
});

t.test('iptables', (t) => {
  t.ok(forwards('-P FORWARD ACCEPT\n'));
  t.notOk(forwards('-P FORWARD DROP\n'));
  t.notOk(forwards('-P FORWARD ACCEPT\n-A FORWARD -j REJECT --reject-with icmp-host-prohibited\n'));
  t.ok(forwards('-P FORWARD ACCEPT\n-A FORWARD -i eth0 -j DROP\n'));
  t.end();
});

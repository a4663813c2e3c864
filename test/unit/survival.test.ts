/** The protection verdict as an operator and the fleet read it. */
import t from 'tap';

import { verdictOf } from '../../src/api/protection.js';
import type { AwaitedMember } from '../../src/api/status.js';
import { bootWaitLines } from '../../src/operations/wait-reasons.js';
import { survivalLines } from '../../src/operations/survival.js';
import { speaksForAll, stateOf } from '../../src/manager/member-state.js';
import { rowsOf, threeHosts } from '../support/verdicts.js';
import type { Situation } from '../support/verdicts.js';

const spare: Situation = { standings: { h3: 'out-of-sync' } };
const alone: Situation = { tolerated: 0, standings: { h2: 'out-of-sync', h3: 'out-of-sync' } };
const away: Situation = {
  tolerated: 0,
  standings: { h3: 'unreachable' },
  needed: { h1: 'quorum', h2: 'quorum' },
};
const stopped: Situation = { outage: 'stopped', power: { desired: 'stopped', lastHalt: 'poweroff' } };

t.test('the line of status', (t) => {
  const line = (situation: Situation): string => survivalLines(threeHosts, rowsOf(situation)).join();
  t.equal(line(spare), 'protected: the VM tolerates 1 host failure');
  t.equal(line({ standings: { h3: 'faulty' } }), 'protected: the VM tolerates 1 host failure; h3 is faulty');
  t.match(line({ ...spare, designed: 2 }), /^protected, degraded: .* instead of 2; h3 is out of sync$/);
  t.equal(line(alone), 'UNPROTECTED: h2 and h3 are out of sync');
  t.equal(line(away), 'UNPROTECTED: h3 is unreachable');
  t.equal(line({ tolerated: 0, designed: 0 }), 'UNPROTECTED: the VM runs on one host only');
  t.match(line({ ...alone, outage: 'held' }), /^UNPROTECTED: output is held/);
  t.equal(line(stopped), 'stopped: the VM powered itself off; falcon up starts it');
  t.match(line({ ...away, primary: null }), /^NOT SERVING: h1 knows no primary.*h3 is unreachable$/);
  t.match(survivalLines(threeHosts, rowsOf({}).slice(1)), [/^protection unknown: h2 follows the primary h1/]);
  t.end();
});

t.test('an older primary yields the same verdict', (t) => {
  for (const situation of [{}, spare, alone, away, { standings: { h3: 'witness' } } as const])
    t.strictSame(verdictOf(rowsOf({ ...situation, legacy: ['h1'] })[0]!), rowsOf(situation)[0]?.protection);
  t.end();
});

t.test('a wait for a connected member names the way out', (t) => {
  const text = (guest: 'none' | 'behind', disks: string | null): string => {
    const member = { name: 'h2', connected: true, trouble: null, wholeAt: null, disks } as AwaitedMember;
    const bootWait = { guest, since: 'noon', members: [member], bootAt: null, boots: 0 };
    return bootWaitLines({ ...rowsOf({ outage: 'waiting' })[0]!, bootWait }).join(' ');
  };
  t.match(text('none', 'outdated'), /h2: its disks are outdated.*falcon boot --from NODE/);
  t.match(text('behind', null), /h2: connected, but its in-sync guest is gone.*falcon boot resumes/);
  t.end();
});

t.test('member states of the fleet', (t) => {
  const states = (situation: Situation): string => {
    const rows = rowsOf(situation);
    return rows.map((row) => stateOf(row.node, row, rows.find(speaksForAll) ?? null)).join(' ');
  };
  t.equal(states(spare), 'serves whole whole');
  t.equal(states(alone), 'serves filling filling');
  t.equal(states({ ...away, outage: 'held' }), 'serves whole away');
  t.equal(states({ ...away, ...stopped }), 'stopped stopped away');
  t.equal(states({ ...stopped, primary: null }), 'stopped stopped stopped');
  t.end();
});

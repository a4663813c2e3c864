/** The protection verdict as an operator and the fleet read it. */
import t from 'tap';

import { verdictOf } from '../../src/api/admin/protection.js';
import type { AwaitedMember } from '../../src/api/admin/status.js';
import { bootWaitLines } from '../../src/operations/observe/wait-reasons.js';
import { speaksForAll, stateOf } from '../../src/manager/member-state.js';
import { rowsOf, type Situation } from '../support/verdicts.js';

const spare: Situation = { standings: { h3: 'out-of-sync' } };
const alone: Situation = { tolerated: 0, standings: { h2: 'out-of-sync', h3: 'out-of-sync' } };
const away: Situation = {
  tolerated: 0,
  standings: { h3: 'unreachable' },
  needed: { h1: 'quorum', h2: 'quorum' },
};
const stopped: Situation = { outage: 'stopped', power: { desired: 'stopped', lastHalt: 'poweroff' } };

t.test('the estimate from the peer list equals the verdict', (t) => {
  for (const situation of [{}, spare, alone, away, { standings: { h3: 'witness' } } as const])
    t.strictSame(verdictOf({ ...rowsOf(situation)[0]!, protection: null }), rowsOf(situation)[0]?.protection);
  t.end();
});

t.test('a wait for a connected member names the way out', (t) => {
  const text = (guest: 'none' | 'behind', disks: string | null): string => {
    const member = { name: 'h2', connected: true, trouble: null, wholeAt: null, disks } as AwaitedMember;
    const bootWait = { guest, since: 'noon', members: [member], bootAt: null, boots: 0 };
    return bootWaitLines('/srv/db', { ...rowsOf({ outage: 'waiting' })[0]!, bootWait }).join(' ');
  };
  t.match(text('none', 'outdated'), /h2: its disks are outdated.*falcon boot \/srv\/db --from NODE$/);
  t.match(
    text('behind', null),
    /h2: connected, but its in-sync guest is gone.*out-of-sync guest.*: falcon boot \/srv\/db$/,
  );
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

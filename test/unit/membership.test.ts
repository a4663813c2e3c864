/** The rules for changing the membership, its form in falcon.json, and what a change means for the verdict. */
import t from 'tap';

import { parseConfig } from '../../src/api/config/config.js';
import {
  formerNodes,
  idOf,
  membershipOf,
  nodesById,
  whyFixedSize,
  withMembership,
} from '../../src/api/config/membership.js';
import {
  adopts,
  changed,
  isConfirmed,
  type MemberChange,
  recovered,
  refusalOf,
  restated,
  seatsOf,
} from '../../src/consensus/membership.js';
import { Memory } from '../../src/daemon/state/remembered.js';
import { removalObstacle, verdictDuringChange } from '../../src/guest/member-changes.js';
import type { MemberStanding, Verdict } from '../../src/guest/verdict.js';
import { isMembership, type Membership } from '../../src/wire/membership.js';
import { temporaryDirectory } from '../support/directory.js';

const config = parseConfig({
  version: 1,
  cluster: 'test-00000001',
  nodes: [1, 2, 3].map((n) => ({ name: `h${n}`, address: `10.0.0.${n}` })),
});
const three = membershipOf(config);
const add = (n: number): MemberChange => ({
  type: 'add',
  member: { name: `h${n}`, witness: false, host: { address: `10.0.0.${n}` } },
});
const after = (...changes: MemberChange[]): Membership =>
  changes.reduce((current, change) => changed(current, change, 0), restated(three, 1));

void t.test('a new member votes only after its promotion, and one joins at a time', (t) => {
  t.same(seatsOf(after(add(4))), { members: [0, 1, 2], learners: [3], witnesses: [] });
  t.same(seatsOf(after(add(4), { type: 'promote', name: 'h4' })).members, [0, 1, 2, 3]);
  t.match(refusalOf(after(add(4)), 0, add(5)), /h4 is still joining/);
  t.equal(refusalOf(after(add(4)), 0, add(4)), null, 'a repeated request is not refused');
  const seven = after(...[4, 5, 6, 7].flatMap((n) => [add(n), { type: 'promote', name: `h${n}` } as const]));
  t.match(refusalOf(seven, 0, add(8)), /at most 7/);
  t.match(refusalOf(three, 0, { type: 'remove', name: 'h1' }), /is the primary/);
  t.end();
});

void t.test('a removed host cannot pass for the member that gets its id and its name', (t) => {
  const [first, removed] = three.members;
  const again = after({ type: 'remove', name: 'h2' }, add(2));
  t.match(again.members[1], { id: 1, name: 'h2', incarnation: 2 });
  t.notOk(adopts(removed!, three, again));
  t.ok(adopts(first!, three, again));
  t.notOk(adopts(first!, again, three), 'nobody goes back');
  t.notOk(adopts(first!, three, recovered(three, first!)), 'a recovery is not learned from others');
  t.notOk(
    adopts(first!, recovered(three, first!), again),
    'the survivor learns nothing from the old members',
  );
  t.end();
});

void t.test("only voters that stored it in the primary's own view confirm a membership", (t) => {
  const membership = after(add(4));
  const stored = (node: number, view: number, what = membership) =>
    new Map([[node, { membership: what, view }]]);
  t.ok(isConfirmed(membership, 0, 1, stored(1, 1)));
  t.notOk(isConfirmed(membership, 0, 1, stored(3, 1)), 'a learner');
  t.notOk(isConfirmed(membership, 0, 1, stored(1, 2)), 'it may have voted before it stored it');
  t.notOk(isConfirmed(membership, 0, 1, stored(1, 1, three)), 'an older one');
  t.notOk(isConfirmed(membership, 0, 2, stored(1, 2)), 'proposed in an earlier view');
  t.end();
});

void t.test('falcon.json follows the membership, and ids outlive a removal', (t) => {
  t.notOk('membership' in config);
  t.equal(withMembership(config, three), config);
  const membership = after({ type: 'remove', name: 'h2' });
  const two = withMembership(config, membership);
  t.same(
    nodesById(two).map((node) => node?.name),
    ['h1', undefined, 'h3'],
  );
  t.same([idOf(two, 'h3'), idOf(two, 'h2')], [2, -1]);
  t.same(membershipOf(parseConfig(JSON.parse(JSON.stringify(two)))), membership);
  t.throws(() => parseConfig({ ...two, nodes: config.nodes }), {
    code: 'CONFIG_INVALID',
    message: /member add/,
  });
  t.throws(() => parseConfig({ ...two, membership: undefined }), { code: 'CONFIG_INVALID' });
  t.match(whyFixedSize({ ...config, log: { ...config.log, ringBytes: 2 ** 26 } }), /ringBytes/);
  t.notOk(isMembership({ ...three, members: three.members.toReversed() }));
  t.notOk(isMembership({ ...three, members: [] }));
  t.end();
});

void t.test('a removed member is remembered until its name or its address is used again', (t) => {
  const formerOf = (...memberships: Membership[]) =>
    formerNodes(memberships.reduce(withMembership, config)).map(({ name, address }) => `${name} ${address}`);
  const removal = { type: 'remove', name: 'h2' } as const;
  t.same(formerOf(after(removal), after(removal, add(4))), ['h2 10.0.0.2']);
  t.same(formerOf(after(removal), after(removal, add(2))), []);
  t.end();
});

void t.test('a membership from a peer brings no paths, and bridges that fit the NICs known here', (t) => {
  const host = { address: '10.0.0.4', disks: ['/dev/sda'], bridges: ['br0', 'br1'] };
  const bridged = parseConfig({ ...config, vm: { kind: 'qemu', address: '10.1.0.1' } });
  const { nodes } = withMembership(
    bridged,
    after({ type: 'add', member: { name: 'h4', witness: false, host } }),
  );
  t.same([nodes[3]?.disks, nodes[3]?.bridges], [[], ['br0']]);

  const stored = parseConfig({
    ...bridged,
    nodes: bridged.nodes.map((node) => ({ ...node, storage: '/tank' })),
  });
  const storageOf = (witness: boolean) =>
    withMembership(
      stored,
      after({
        type: 'add',
        member: { name: 'h4', witness, host: { address: host.address, storage: '/etc' } },
      }),
    ).nodes[3]?.storage;
  t.same([storageOf(false), storageOf(true)], ['/tank', undefined], "a server gets the others' storage");
  t.end();
});

void t.test('a node starts with its stored membership, and never after a recovery without it', async (t) => {
  const directory = temporaryDirectory(t);
  const names = ({ members }: Membership): string[] => members.map(({ name }) => name);
  const open = (membership: Membership): Memory => Memory.open(directory, names(membership), membership);
  const four = after(add(4));
  await open(three).keepMembership(four);
  t.same(Memory.membership(directory), four);
  t.throws(() => open(three), { code: 'CONFIG_INVALID' });
  t.throws(() => open(recovered(four, four.members[0]!)), { code: 'MEMBER_REMOVED' });
  await open(four).retire();
  t.throws(() => open(four), { code: 'MEMBER_REMOVED' });
});

function verdictOf(tolerated: number, ...standings: MemberStanding[]): Verdict<number> {
  const members = standings.map((standing, node) => ({
    ...{ node, standing, neededFor: null },
    votes: standing !== 'unreachable',
  }));
  return { serving: true, tolerated, designed: tolerated, outage: null, members };
}

void t.test('during a change the verdict holds under the membership before and after', (t) => {
  const five = verdictOf(2, 'in-sync', 'in-sync', 'in-sync', 'in-sync', 'in-sync');
  t.equal(verdictDuringChange(five, 0, { electorates: [[0, 1, 2, 3]], caughtUp: [] }).tolerated, 1);
  const healthy = verdictOf(1, 'in-sync', 'in-sync', 'in-sync');
  t.equal(verdictDuringChange(healthy, 0, { electorates: [[0, 1, 2, 3]], caughtUp: [3] }).tolerated, 1);
  t.equal(
    verdictDuringChange(healthy, 0, { electorates: [[0, 1, 2, 3]], caughtUp: [] }).tolerated,
    0,
    'the learner died',
  );
  const lagging = verdictDuringChange(healthy, 0, { electorates: [[0, 1]], caughtUp: [] });
  t.match(lagging, { tolerated: 0, membershipChanging: true }, 'a member has not stored the third voter');
  t.same(verdictDuringChange(healthy, 0, { electorates: [[0, 1, 2]], caughtUp: [] }), healthy);
  t.end();
});

void t.test('a removal waits for a majority and for backups among the rest', (t) => {
  const obstacle = (node: number, ...standings: MemberStanding[]) =>
    removalObstacle(verdictOf(0, ...standings), 0, node, standings.includes('witness') ? [2] : []);
  t.match(obstacle(1, 'in-sync', 'in-sync', 'unreachable'), /majority/);
  t.equal(obstacle(2, 'in-sync', 'in-sync', 'unreachable'), null);
  t.match(obstacle(1, 'in-sync', 'in-sync', 'out-of-sync'), /backups/);
  t.equal(obstacle(1, 'in-sync', 'in-sync', 'witness'), null);
  t.equal(obstacle(1, 'in-sync', 'in-sync'), null);
  t.end();
});

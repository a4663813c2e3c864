/** Members that are alive and not ready: how faults rank, who is cut off, and what the verdict of member 0 counts. */
import t from 'tap';

import { maskOf } from '../../src/guest/in-sync.js';
import { protection, type ProtectionFacts } from '../../src/guest/protection.js';
import { failoverRank, type MemberFacts } from '../../src/guest/rank.js';
import { impairmentOf, impairments } from '../../src/health/faults.js';
import { cutMembers, type DeadLink, deadLinks } from '../../src/guest/peer-links.js';
import { type MemberFault, memberFaults, noGuest } from '../../src/wire/engine-mail.js';

type Member = Pick<MemberFacts, 'witness' | 'report'>;

const host = (...faults: MemberFault[]): Member => ({
  witness: false,
  report: { ...noGuest, phase: 'running', bootOp: 2, faults },
});
const witness = (...faults: MemberFault[]): Member => ({ witness: true, report: { ...noGuest, faults } });
const ready = host();
const hung = host('QEMU_HUNG');
const fullWitness = witness('LOG_VOLUME_FULL');

function verdict(members: readonly Member[], more: Partial<ProtectionFacts> = {}) {
  return protection({
    self: 0,
    members: members.map((member, node) => {
      const facts = {
        node,
        set: 'in',
        mayHoldSince: 0,
        apart: false,
        overdue: false,
        guestOverdue: false,
        ...member,
      } as const;
      return { ...facts, rank: failoverRank(facts, 2) };
    }),
    following: [...members.keys()],
    targets: new Map(),
    proposed: null,
    outage: null,
    whenUnprotected: 'serve',
    ...more,
  });
}

const tolerated = (...members: Member[]): number => verdict(members).tolerated;

void t.test(
  'a guest that cannot run is worse than a dead LAN link, and that than a full volume',
  async (t) => {
    const of = (...faults: MemberFault[]): number => impairmentOf({ faults });
    t.equal(of(), impairments.none);
    for (const full of ['IMAGE_VOLUME_FULL', 'LOG_VOLUME_FULL'] as const)
      t.ok(of() < of(full) && of(full) < of('LAN_LINK_DOWN'), full);
    for (const blocked of ['QEMU_HUNG', 'LOG_VOLUME_FAILED', 'IMAGE_VOLUME_FAILED'] as const)
      t.ok(of('LAN_LINK_DOWN') < of(blocked), blocked);
    t.equal(of('LOG_VOLUME_FULL', 'QEMU_HUNG'), of('QEMU_HUNG'), 'the worst counts');
  },
);

void t.test('a dead link has a direction, and needs a report from both ends', async (t) => {
  const links = (...reached: (number[] | null)[]): DeadLink[] =>
    deadLinks(new Map(reached.map((nodes, i) => [i + 1, { reaches: nodes && maskOf(nodes) }])));
  t.strictSame(links([0, 2], [0, 1]), []);
  t.strictSame(links([0], [0, 1]), [[2, 1]]);
  t.strictSame(links(null, [0, 1]), [], 'an older member reports no links');
  t.strictSame(links([0]), [], 'a member that is down has no links');
});

void t.test('the members that are not cut off all reach each other', async (t) => {
  t.same(cutMembers([]), []);
  t.same(cutMembers([[2, 1]]), [2], 'of a single link, the sender');
  const intoFour = [1, 2, 3].map((from): DeadLink => [from, 4]);
  t.same(cutMembers(intoFour), [4], 'one that receives nothing, and not all its senders');

  const nodes = [1, 2, 3, 4];
  const all = nodes.flatMap((from) => nodes.filter((to) => to !== from).map((to): DeadLink => [from, to]));
  const subsets = Array.from({ length: 2 ** all.length }, (_unused, bits) =>
    all.filter((_link, bit) => (bits >>> bit) & 1),
  );
  const isCovered = (links: DeadLink[]): boolean =>
    links.every((link) => cutMembers(links).some((node) => link.includes(node)));
  t.equal(
    subsets.find((links) => !isCovered(links)),
    undefined,
    'for every set of dead links among four backups',
  );
});

void t.test('of three members, one that is not ready leaves the VM unprotected, and is named', async (t) => {
  t.equal(tolerated(ready, ready, ready), 1);
  for (const code of memberFaults) {
    const { members, ...totals } = verdict([ready, ready, host(code)]);
    t.same(totals, { serving: true, tolerated: 0, designed: 1, outage: null }, code);
    t.match(members[2], { standing: 'faulty', reason: { code, detail: /\w/ } });
  }
  t.equal(tolerated(host('LAN_LINK_DOWN'), ready, ready), 0, 'the primary counts too');
  const twice = verdict([ready, ready, host('LAN_LINK_DOWN', 'LOG_VOLUME_FULL')]);
  t.equal(twice.members[2]?.reason?.code, 'LAN_LINK_DOWN', 'the worst fault is named');
});

void t.test('of five members, each that is not ready costs one tolerated failure', async (t) => {
  t.equal(tolerated(ready, ready, ready, ready, ready), 2);
  t.equal(tolerated(ready, ready, ready, ready, hung), 1);
  t.equal(tolerated(host('IMAGE_VOLUME_FULL'), ready, ready, ready, ready), 1);
  t.equal(tolerated(ready, ready, ready, hung, hung), 0);
  t.equal(tolerated(ready, hung, hung, hung, hung), 0);
  t.equal(tolerated(ready, ready, ready, hung, { witness: false, report: null }), 0);
  t.equal(tolerated(host('LAN_LINK_DOWN'), ready, witness(), witness(), witness()), 0, 'one guest is ready');
});

void t.test('a witness that cannot store a vote is no voter', async (t) => {
  t.equal(tolerated(ready, ready, witness()), 1);
  const three = verdict([ready, ready, fullWitness]);
  t.equal(three.tolerated, 0);
  t.match(three.members[2], { standing: 'faulty', reason: { code: 'LOG_VOLUME_FULL' } });
  t.same(
    three.members.map(({ neededFor }) => neededFor),
    ['quorum', 'quorum', null],
    'so neither host may stop',
  );
  t.equal(tolerated(ready, ready, ready, witness(), witness()), 2);
  t.equal(tolerated(ready, ready, ready, witness(), fullWitness), 1);
  t.equal(tolerated(ready, ready, ready, fullWitness, fullWitness), 0);
});

void t.test('a member that is cut off from another does not count', async (t) => {
  const three = verdict([ready, ready, ready], { cut: [2] });
  t.equal(three.tolerated, 0);
  t.match(three.members[2], { standing: 'faulty', reason: { code: 'PEER_LINK_DOWN' } });
  t.equal(verdict([ready, ready, ready, ready, ready], { cut: [2] }).tolerated, 1);
  t.equal(verdict([ready, ready, ready, ready, hung], { cut: [4] }).tolerated, 1, 'it is subtracted once');
});

void t.test('a backup that is in sync and not ready holds up no output', async (t) => {
  const members = [ready, host('LAN_LINK_DOWN'), witness()];
  t.match(verdict(members, { whenUnprotected: 'hold' }), { serving: true, tolerated: 0 });
});

void t.test('a resync that hangs outside the in-sync set holds up no boot', async (t) => {
  const report = { ...noGuest, phase: 'applying', faults: ['LOG_VOLUME_FAILED'] } as const;
  const facts = {
    node: 1,
    witness: false,
    report,
    mayHoldSince: 0,
    overdue: false,
    guestOverdue: false,
    apart: false,
  };
  t.equal(failoverRank({ ...facts, set: 'out' }, 0), 'none');
  t.equal(failoverRank({ ...facts, set: 'in' }, 0), 'pending');
});

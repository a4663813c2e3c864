/** Who serves next, and what the primary promises, for given facts about the members. Member 0 leads. */
import t from 'tap';

import { ProtectionWatch } from '../../src/guest/announcements.js';
import type { DiskOrigin } from '../../src/guest/disk-origin.js';
import { protection } from '../../src/guest/protection.js';
import { failoverRank, type MemberFacts } from '../../src/guest/rank.js';
import type { GuestState } from '../../src/guest/state.js';
import { decideSuccession } from '../../src/guest/succession.js';
import { type GuestReport, noGuest } from '../../src/wire/engine-mail.js';

type Member = Partial<MemberFacts>;
const reports = (more: Partial<GuestReport>): Member => ({
  report: { ...noGuest, phase: 'running', bootOp: 2, syncOp: 5, asOf: 9, ...more },
});
const inSync = reports({});
const stale: Member = { ...inSync, set: 'out' };
const empty: Member = { report: noGuest, mayHoldSince: 0 };
const silent: Member = {};

function ranked(members: Member[]) {
  return members.map((member, node) => {
    const facts: MemberFacts = {
      node,
      witness: false,
      report: null,
      set: 'in',
      mayHoldSince: 5,
      apart: false,
      overdue: false,
      guestOverdue: false,
      ...member,
    };
    return { ...facts, rank: failoverRank(facts, 2) };
  });
}

function next(
  members: Member[],
  origin: DiskOrigin | null = null,
  own: GuestState = { phase: 'absent', crashed: false },
) {
  return decideSuccession({ self: 0, own, members: ranked(members), origin, expendable: false });
}

function verdict(...members: Member[]) {
  return protection({
    self: 0,
    members: ranked(members),
    following: [...members.keys()],
    targets: new Map(),
    proposed: null,
    outage: null,
    whenUnprotected: 'serve',
  });
}

void t.test('a guest in sync is never booted over, and a stale one never elected', async (t) => {
  t.same(next([stale, inSync, empty]), { type: 'guest', node: 1 });
  t.same(next([stale, reports({ conditions: ['unresponsive'] }), silent]), { type: 'guest', node: 1 });
  for (const phase of ['booting', 'receiving', 'applying'] as const)
    t.same(next([empty, empty, reports({ phase })]), { type: 'pending' }, phase);
  const waits = { type: 'wait', members: [1], stale: [0, 2] };
  t.same(next([stale, silent, stale]), waits);
  t.same(next([stale, { ...inSync, apart: true }, stale]), waits, 'its log cannot be continued');
  t.same(next([stale, empty, stale]), waits, 'it is back without its guest');
  t.same(next([reports({ conditions: ['stale'] }), empty, stale]), waits);
  t.same(next([empty, empty, empty]), { type: 'boot', node: 0 });
});

void t.test('with disks, those that served last win over stale guests', async (t) => {
  const proven = { member: 1, awaited: [], chosen: false };
  t.same(next([stale, empty, stale], proven), { type: 'boot', node: 1 });
  t.same(next([stale, empty, { set: 'out' }], proven), { type: 'boot', node: 1 });
  t.same(next([stale, empty, silent], proven), { type: 'wait', members: [2], stale: [] });
  t.same(next([stale, empty, empty], { ...proven, member: null, awaited: [1] }), {
    type: 'wait',
    members: [1],
    stale: [0],
  });
});

void t.test("only the primary's reset is the VM's", async (t) => {
  const members = [reports({ phase: 'halted' }), inSync, stale];
  const own = {
    phase: 'halted',
    cause: 'reset',
    bootOp: 2,
    syncOp: 5,
    since: 0,
    conditions: new Map(),
  } as const;
  t.same(next(members, null, { ...own, as: 'primary' }), { type: 'guest', node: 0 });
  t.same(next(members, null, { ...own, as: 'backup' }), { type: 'guest', node: 1 });
});

void t.test('tolerated failures need spare votes and backups in sync', async (t) => {
  t.equal(verdict(inSync, inSync, stale).tolerated, 1);
  t.equal(verdict(inSync, reports({ phase: 'applying' }), stale).tolerated, 1);
  t.equal(verdict(inSync, reports({ phase: 'receiving' }), stale).tolerated, 0);
  t.equal(verdict(inSync, reports({ conditions: ['disk-stalled'] }), stale).tolerated, 0);
  t.equal(verdict(inSync, stale, stale).tolerated, 0);
  t.equal(verdict(inSync, inSync, silent).tolerated, 0);
  t.equal(verdict(inSync, inSync, reports({ recovering: true })).tolerated, 0);
  t.match(verdict(inSync, inSync, stale, stale, stale), { tolerated: 1, designed: 2 });
  const needed = (...members: Member[]) => verdict(...members).members.map(({ neededFor }) => neededFor);
  t.same(needed(inSync, inSync, stale), ['protection', 'protection', null]);
  t.same(needed(inSync, stale, stale), ['state', null, null]);
  t.same(needed(inSync, inSync, silent), ['quorum', 'quorum', null]);
});

void t.test('each loss and return of protection is announced once', async (t) => {
  const watch = new ProtectionWatch(2000);
  const [good, bad] = [verdict(inSync, inSync, stale), verdict(inSync, inSync, silent)];
  const looks = [
    [0, 'quiet'],
    [100, null],
    [200, bad],
    [300, good],
    [400, good],
    [500, bad],
    [600, bad],
    [700, good],
    [800, null],
    [2800, null],
  ] as const;
  const events = looks.flatMap(([now, seen]) => watch.look(now, seen)?.type.concat(` ${now}`) ?? []);
  t.same(events, ['protected 300', 'unprotected 500', 'protected 700', 'unprotected 2800']);
});

void t.test('each finding that disks differ is announced, also while the VM is unprotected', async (t) => {
  const watch = new ProtectionWatch(0);
  const bad = verdict(inSync, inSync, silent);
  const differs = { ...bad, disksDiffer: [1] };
  const announced = [bad, differs, differs, bad, differs].map((seen, now) => watch.look(now, seen) !== null);
  t.same(announced, [true, true, false, false, true]);
});

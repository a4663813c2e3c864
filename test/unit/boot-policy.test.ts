/** When guests are booted and when input is let in: the rules one by one, and that no state waits for ever. */
import t from 'tap';

import {
  BootBackOff,
  type BootFacts,
  type BootPolicyOptions,
  decideBoot,
} from '../../src/guest/boot-policy.js';
import { Random } from '../../src/lib/random.js';
import {
  decodeGuestReport,
  encodeGuestReport,
  type GuestReport,
  noGuest,
  noGuest as none,
} from '../../src/wire/engine-mail.js';

const options: BootPolicyOptions = {
  mode: 'each',
  firstBootWaitMs: 300,
  fillWaitMs: 5000,
  rebootWaitMs: 600,
  silentMemberWaitMs: 3600,
  quorumReadyWaitMs: 100,
  againMinMs: 100,
  againMaxMs: 1000,
};
const booting = (bootOp: number): GuestReport => ({ ...none, bootOp, phase: 'booting' });
const ready = (bootOp: number): GuestReport => ({ ...none, bootOp, phase: 'running' });
const admitted = (bootOp: number): GuestReport => ({ ...ready(bootOp), admittedBootOp: bootOp });

function facts(changes: Partial<BootFacts>): BootFacts {
  return {
    now: 1000,
    leadingSince: 1000,
    viewCommitted: true,
    members: 3,
    guestMembers: 3,
    selfCanRun: true,
    bootsHere: true,
    own: none,
    ownReadyAt: null,
    peers: [none, none],
    peersCanRun: 2,
    lastBootOp: 0,
    bootProposed: false,
    backOffUntil: 0,
    quorumReadyAt: null,
    ...changes,
  };
}

void t.test('a first boot', (t) => {
  t.equal(decideBoot(facts({}), options).boot, true, 'at once when all have reported');
  t.equal(
    decideBoot(facts({ viewCommitted: false }), options).boot,
    false,
    'not before the view is committed',
  );
  t.equal(decideBoot(facts({ bootProposed: true }), options).boot, false, 'one at a time');
  t.match(decideBoot(facts({ peers: [none] }), options), { boot: false }, 'so that all begin together');
  t.equal(decideBoot(facts({ peers: [none], now: 1300 }), options).boot, true, 'nobody has ever had a guest');
  const away = facts({ peers: [none], bootsHere: false, now: 99_000 });
  t.match(decideBoot(away, options), { boot: false }, 'who is away may have one of long ago');
  t.end();
});

void t.test('clients do not wait for copies of the guest', (t) => {
  const clone = { ...options, mode: 'clone' } as const;
  const alone = facts({ lastBootOp: 5, own: ready(5), ownReadyAt: 1000 });
  t.match(decideBoot({ ...alone, own: booting(5) }, clone), { admit: false, complete: false });
  t.match(decideBoot(alone, clone), { admit: true, complete: false });
  t.match(decideBoot({ ...alone, own: admitted(5), now: 5999 }, clone), { complete: false });
  t.match(decideBoot({ ...alone, now: 6000 }, clone), { complete: true }, 'a sync that takes too long');
  t.match(decideBoot({ ...alone, peers: [ready(5), ready(5)] }, clone), { complete: true });
  t.end();
});

void t.test('all guests are gone', (t) => {
  const gone = facts({ lastBootOp: 5 });
  t.equal(decideBoot(gone, options).boot, true, 'all have said so');
  t.match(decideBoot({ ...gone, backOffUntil: 1001 }, options), { boot: false }, 'they ended soon');
  const cut = { ...gone, peers: [none], bootsHere: false, now: 1e9 };
  t.match(decideBoot(cut, options), { boot: false }, 'out of reach is not gone, however long');
  const witness = { ...gone, selfCanRun: false };
  t.equal(decideBoot(witness, options).boot, true);
  t.equal(decideBoot(witness, { ...options, mode: 'clone' }).boot, false, 'nobody would boot');
  t.end();
});

void t.test('guests that end soon after each boot rest longer and longer', (t) => {
  const rests = new BootBackOff(options);
  const boots = [0];
  rests.booted(0);
  while (boots.at(-1)! < 10_000) {
    boots.push(Math.max(boots.at(-1)! + 10, rests.until));
    rests.booted(boots.at(-1)!);
  }
  t.same(boots.slice(0, 7), [0, 100, 300, 700, 1500, 2500, 3500]);
  t.equal(rests.quickBoots, boots.length - 1);
  rests.booted(boots.at(-1)! + 5000);
  t.equal(rests.quickBoots, 0, 'one that lived for a while is no such');
  t.end();
});

void t.test('what members tell of their guests', (t) => {
  const ops = { bootOp: 5, admittedBootOp: 5, syncOp: 9, asOf: 2 ** 40, heard: 2 ** 41 };
  const noted = {
    view: 7,
    servedView: 6,
    count: 1,
    servedOp: 2 ** 40,
    server: 2,
    chosen: true,
    disks: 'partial',
    levelAt: 2 ** 41,
  } as const;
  const conditions = ['stale', 'disk-stalled', 'reserved'] as const;
  const plain = {
    ...noGuest,
    ...ops,
    ...noted,
    phase: 'running',
    conditions,
    recovering: true,
    inSync: 5,
  } as const;
  const host = {
    faults: ['QEMU_HUNG', 'LOG_VOLUME_FULL'],
    reaches: 5,
    missesBeacons: 0,
    wantsStretch: 4,
  } as const;
  const report = { ...plain, ...host, electedView: 7, choseActive: true, behind: true };
  t.same(decodeGuestReport(encodeGuestReport(report)), report);
  t.equal(decodeGuestReport(encodeGuestReport({ ...report, asOf: -1 })), null);
  t.end();
});

void t.test('input is admitted when it survives the loss of f hosts', (t) => {
  const one = decideBoot(facts({ own: ready(2), peers: [booting(2), booting(2)] }), options);
  t.match(one, { admit: false, quorumReady: false });
  const two = facts({ own: ready(2), peers: [ready(2), booting(2)] });
  t.match(decideBoot(two, options), { admit: false, quorumReady: true }, 'the third gets a moment');
  t.equal(decideBoot({ ...two, quorumReadyAt: 900 }, options).admit, true, 'not for ever');
  t.equal(
    decideBoot(facts({ own: ready(2), peers: [ready(2), ready(2)] }), options).admit,
    true,
    'all at once',
  );
  t.equal(
    decideBoot(facts({ own: booting(2), peers: [ready(2), ready(2)], quorumReadyAt: 0 }), options).admit,
    false,
  );
  t.end();
});

void t.test('what was admitted stays admitted', (t) => {
  const peers = [admitted(2), none];
  t.equal(decideBoot(facts({ own: ready(2), peers, lastBootOp: 2 }), options).admit, true);
  t.equal(
    decideBoot(facts({ own: ready(1), peers, lastBootOp: 2 }), options).admit,
    false,
    'but not for a guest of an earlier boot',
  );
  t.end();
});

void t.test('one guest that is left serves, once the others are known to have none', (t) => {
  const own = ready(2);
  const alone = facts({ own, peers: [none, none], lastBootOp: 2, quorumReadyAt: 800 });
  t.equal(decideBoot(alone, options).admit, true);
  const unheard = facts({ own, peers: [none], lastBootOp: 2, quorumReadyAt: 800 });
  t.equal(decideBoot(unheard, options).quorumReady, false, 'one that is away may have a guest');
  t.equal(decideBoot({ ...unheard, now: 1600 }, options).quorumReady, true, 'not for ever');
  t.end();
});

void t.test('whatever the others report, a primary ends up with a boot or with input', (t) => {
  const random = new Random(5);
  for (let i = 0; i < 5000; i++) {
    const lastBootOp = random.below(4);
    const report = (): GuestReport => {
      const bootOp = random.chance(0.4) ? 0 : lastBootOp;
      const isReady = bootOp > 0 && random.chance(0.7);
      return {
        ...none,
        bootOp,
        phase: isReady ? 'running' : bootOp > 0 ? 'booting' : 'absent',
        admittedBootOp: isReady && random.chance(0.3) ? bootOp : 0,
      };
    };
    const own = report();
    const peers = [report(), report()].slice(0, random.below(3));
    const bootsHere = [own, ...peers].every(({ phase }) => phase === 'absent');
    const later = facts({ bootsHere, own, peers, lastBootOp, now: 100_000, quorumReadyAt: 50_000 });
    const { boot, admit } = decideBoot(later, options);
    // What can still change is waited for: a guest that boots, or a primary without the guest that others have.
    const waits = [own, ...peers].some(({ phase }) => phase === 'booting');
    const handsOver = own.bootOp === 0 && peers.some(({ bootOp }) => bootOp > 0);
    if ((boot && admit) || (!boot && !admit && !waits && !handsOver)) {
      t.fail(JSON.stringify(later));
      break;
    }
  }
  t.pass('one of the two, never both');
  t.end();
});

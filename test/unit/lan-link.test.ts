/** When member 0 finds its own link to the VM's LAN down, and when the fault is a peer's or nobody's. */
import t from 'tap';

import { maskOf } from '../../src/guest/in-sync.js';
import { LanLink } from '../../src/guest/lan-link.js';

const silentMs = 2000;
const stepMs = 100;
const longMs = 10 * silentMs;

interface Peer {
  readonly silent?: boolean;
  readonly misses?: number | null;
  readonly proven?: boolean;
}

const healthy: Peer = {};
const silent: Peer = { silent: true };
const missesUs: Peer = { misses: maskOf([0]) };
const withoutGuest: Peer = { misses: null };

class Lan {
  readonly link = new LanLink(0, silentMs);
  private now = 0;
  private answeredAt = 0;
  private readonly beaconAt: number[] = [];

  /** `peers`: members 1 and up. `arp`: a neighbour replies. `reads`: the taps are read. */
  run(
    ms: number,
    peers: readonly Peer[],
    { arp = false, reads = true, loaded = false, leads = false } = {},
  ): LanLink {
    for (let passed = 0; passed < ms; passed += stepMs) {
      this.now += stepMs;
      if (arp) this.answeredAt = this.now;
      const facts = peers.map(({ silent = false, misses = 0, proven = true }, i) => {
        if (!silent) this.beaconAt[i] = this.now;
        return { node: i + 1, beaconAt: this.beaconAt[i] ?? 0, misses, proven };
      });
      this.link.step({
        listenedMs: reads ? stepMs : 0,
        peers: facts,
        answeredAt: this.answeredAt,
        loaded,
        leads,
      });
    }
    return this.link;
  }
}

const up = { isDown: false, suspected: false };
const stateOf = ({ isDown, suspected }: LanLink): typeof up => ({ isDown, suspected });

void t.test('a guest that sends and receives nothing is no fault', async (t) => {
  const link = new Lan().run(longMs, [healthy, healthy]);
  t.same(stateOf(link), up);
  t.equal(link.misses, 0);
  t.same(stateOf(new Lan().run(longMs, [])), up, 'nor is having no peers');
});

void t.test('the link is down when all peers are silent, until a beacon arrives', async (t) => {
  const lan = new Lan();
  lan.run(stepMs, [healthy, healthy]);
  t.same(stateOf(lan.run(silentMs - stepMs, [silent, silent])), up, 'a short gap is tolerated');
  t.same(stateOf(lan.run(stepMs, [silent, silent])), { isDown: false, suspected: true });
  t.equal(lan.run(silentMs / 2, [silent, silent]).isDown, true);
  t.equal(lan.link.misses, maskOf([1, 2]));
  t.same(stateOf(lan.run(stepMs, [silent, healthy])), up);
});

void t.test('one silent peer of two is reported, and this link stays up', async (t) => {
  const link = new Lan().run(longMs, [healthy, silent]);
  t.same(stateOf(link), up);
  t.equal(link.misses, maskOf([2]));
});

void t.test('a link that only receives is down when every listening peer misses it', async (t) => {
  const isDown = (...peers: Peer[]): boolean => new Lan().run(longMs, peers).isDown;
  t.equal(isDown(missesUs, missesUs), true);
  t.equal(isDown(missesUs, withoutGuest), true);
  t.equal(isDown(missesUs, healthy), false);
  t.equal(isDown(withoutGuest, withoutGuest), false);
  t.equal(isDown({ misses: maskOf([2]) }, { misses: maskOf([1]) }), false, 'they miss only each other');
});

void t.test("a neighbour's ARP replies prove the link, as long as they arrive", async (t) => {
  for (const peer of [silent, missesUs]) {
    const lan = new Lan();
    t.equal(lan.run(longMs, [peer], { arp: true }).isDown, false);
    t.equal(lan.run(silentMs, [peer]).isDown, true);
    t.equal(lan.run(stepMs, [peer], { arp: true }).isDown, false);
  }
});

void t.test('silence is no evidence while the taps are unread or overloaded', async (t) => {
  const paused = new Lan();
  paused.run(longMs, [silent, silent], { reads: false });
  t.same(stateOf(paused.run(stepMs, [silent, silent])), up);
  t.same(stateOf(new Lan().run(longMs, [silent, silent], { loaded: true })), up);
});

void t.test(
  'a reply from a VM on the same bridge does not outweigh two peers that hear each other',
  async (t) => {
    t.equal(new Lan().run(longMs, [missesUs, missesUs], { arp: true }).isDown, true);
    const missesAll: Peer = { silent: true, misses: maskOf([0, 1, 2]) };
    t.equal(
      new Lan().run(longMs, [missesAll, missesAll], { arp: true }).isDown,
      false,
      'beacons are filtered',
    );
  },
);

void t.test('a LAN that has never carried a probe proves no fault', async (t) => {
  const filtered: Peer = { silent: true, misses: maskOf([0]), proven: false };
  const lan = new Lan();
  t.equal(lan.run(longMs, [filtered]).isDown, false);
  t.equal(lan.run(silentMs, [{ ...filtered, proven: true }]).isDown, true, 'until it has for the peer');
});

void t.test('of two members that cannot tell, the backup finds its link down first', async (t) => {
  const [backup, primary] = [new Lan(), new Lan()];
  t.equal(backup.run(silentMs / 2, [missesUs]).isDown, true);
  t.equal(primary.run(silentMs - stepMs, [missesUs], { leads: true }).isDown, false);
  t.equal(primary.run(stepMs, [missesUs], { leads: true }).isDown, true);
  t.equal(backup.run(stepMs, [missesUs], { leads: true }).isDown, true, 'an election does not clear it');
});

/** A primary that has restarted can announce a change with the count of one that it has missed. */
import { pack, unpack } from 'msgpackr';
import t from 'tap';

import { defaultTiming } from '../../src/api/config/config.js';
import { decodeSafetyEntry, encodeSafetyState, safetyOf } from '../../src/consensus/safety.js';
import { SafetyChange } from '../../src/engine/members/safety-change.js';
import { bounds } from '../../src/lib/bounds.js';
import { mailTags } from '../../src/wire/engine-mail.js';

const inForce = safetyOf({ timing: defaultTiming, durability: 'disk' });
const announced = (leaseMs: number) => ({ count: 1, inForce, next: { ...inForce, leaseMs }, version: 0 });

/** The first step that a primary with a lease of 50 ms to come proposes. */
function stepWith(backupsLeaseMs: number) {
  const entries: Uint8Array[] = [];
  const plane = { propose: (_kind: number, entry: Uint8Array) => entries.push(entry) };
  const ports = {
    plane,
    clock: { now: () => 0 },
    latency: { slowestMs: 0 },
    peers: { connected: new Set() },
  };
  const options = { core: { self: 0, members: [0, 1, 2] }, safety: announced(50) };
  const change = new SafetyChange(options as never, ports as never);
  const view = 1;
  const report = pack([view, true, ...encodeSafetyState(announced(backupsLeaseMs))]);
  for (const backup of [1, 2]) change.onMessage(backup, Uint8Array.of(mailTags.safety, ...report));
  for (const now of [0, bounds.safetyChangeMs + 1]) change.tick(now, view, true);
  return decodeSafetyEntry(unpack(entries[0]!), 'disk')?.step;
}

void t.test('settings are adopted only if all members expect the same ones', (t) => {
  t.equal(stepWith(50), 'adopt');
  t.equal(stepWith(20), 'keep');
  t.end();
});

/** Each act that can cost the VM its state is refused unless the evidence of its reason holds. */
import t from 'tap';

import { exitStatusOf } from '../../src/daemon/exit-status.js';
import { afterComparison, areKnownToDiffer, noDifferences } from '../../src/guest/disk-differences.js';
import {
  decideDisruption,
  type Disruption,
  type DisruptionRecord,
  type EndReason,
  type GuestFacts,
} from '../../src/guest/disruptions.js';
import { exitCodes, FalconError } from '../../src/lib/errors.js';

const newest: GuestFacts = { phase: 'running', bootOp: 10, mark: { view: 4, bootOp: 10 } };
const end = (reason: EndReason, guest: GuestFacts | null = newest): Disruption => ({
  act: 'end-guest',
  reason,
  guest,
});
const noState = { cause: 'no-state', detail: 'its resync was aborted' } as const;
const serving = { view: 5, phase: 'running', conditions: [], inSync: 0b10 } as const;
const replaced = { cause: 'replaced', fault: 'QEMU_HUNG', by: 1, primary: 1, report: serving } as const;
const resync = { cause: 'resync', from: 1, view: 5, primary: 1 } as const;

const cases: Record<string, readonly [allowed: Disruption, refused: Disruption]> = {
  'a later boot': [end({ cause: 'superseded', op: 11 }), end({ cause: 'superseded', op: 9 })],
  'a later primary': [end({ cause: 'stale', view: 5 }), end({ cause: 'stale', view: 4 })],
  'a successor that is not the primary': [end(replaced), end({ ...replaced, primary: 2 })],
  'a successor without a report': [end(replaced), end({ ...replaced, report: null })],
  'a successor without a guest': [
    end(replaced),
    end({ ...replaced, report: { ...serving, phase: 'absent' } }),
  ],
  'a successor with a stale guest': [
    end(replaced),
    end({ ...replaced, report: { ...serving, conditions: ['stale'] } }),
  ],
  'a successor outside the in-sync set': [
    end(replaced),
    end({ ...replaced, report: { ...serving, inSync: 0b1 } }),
  ],
  'a successor of an earlier view': [end(replaced), end({ ...replaced, report: { ...serving, view: 3 } })],
  'a resync from another member than the primary': [end(resync), end({ ...resync, primary: null })],
  'a resync of an earlier view': [end(resync), end({ ...resync, view: 3 })],
  'a resync of an unknown guest': [end(resync), end(resync, null)],
  'a halted guest': [end({ cause: 'halted' }, { ...newest, phase: 'halted' }), end({ cause: 'halted' })],
  'a part of a checkpoint': [end(noState, { ...newest, phase: 'receiving' }), end(noState)],
  'an unknown guest': [end({ cause: 'order', order: 'stop' }, null), end(noState, null)],
  "a backup's guest": [
    end({ cause: 'not-adoptable' }, { ...newest, mark: null }),
    end({ cause: 'not-adoptable' }),
  ],
  "a host's shutdown": [
    { act: 'power-button', reason: { cause: 'host-shutdown', inSync: [] } },
    { act: 'power-button', reason: { cause: 'host-shutdown', inSync: [1] } },
  ],
  'a reboot': [
    { act: 'power-button', reason: { cause: 'order', order: 'reboot' } },
    { act: 'power-cut', reason: { cause: 'order', order: 'reboot' } },
  ],
  'a boot': [
    { act: 'boot', reason: { cause: 'no-guest', inSync: [] } },
    { act: 'boot', reason: { cause: 'no-guest', inSync: [2] } },
  ],
  'serving alone': [
    { act: 'revoke-disks', reason: { cause: 'serves-alone', whenUnprotected: 'serve' } },
    { act: 'revoke-disks', reason: { cause: 'serves-alone', whenUnprotected: 'hold' } },
  ],
  'a failed staging': [
    { act: 'revoke-disks', reason: { cause: 'staging-failed', isFull: true, isBootable: true } },
    { act: 'revoke-disks', reason: { cause: 'staging-failed', isFull: false, isBootable: true } },
  ],
  "a host's fault": [
    { act: 'freeze', reason: { cause: 'fault', detail: 'memory', inSync: [1] } },
    { act: 'freeze', reason: { cause: 'fault', detail: 'memory', inSync: [] } },
  ],
};

for (const [name, disruptions] of Object.entries(cases))
  void t.test(name, async (t) => {
    const journal: DisruptionRecord[] = [];
    t.same(
      disruptions.map((one) => decideDisruption(one, (record) => journal.push(record))),
      [true, false],
    );
    t.match(
      journal,
      disruptions.map(({ act, reason }, at) => ({ act, cause: reason.cause, allowed: at === 0 })),
    );
  });

void t.test('disks differ until all are equal, whoever is primary', async (t) => {
  const servers = [0, 1, 2];
  const one = afterComparison(noDifferences, { source: 0, target: 1, equal: false }, servers);
  t.same(
    [areKnownToDiffer(1, 0, one), areKnownToDiffer(1, 2, one), areKnownToDiffer(0, 2, one)],
    [true, true, false],
  );
  const half = afterComparison(one, { source: 1, target: 0, equal: true }, servers);
  t.ok(half.disksDiffer, 'the third still has the other version');
  t.same(afterComparison(half, { source: 1, target: 2, equal: true }, servers), noDifferences);
});

void t.test(
  'the unit repeats any failed start while a guest waits, unless the member is replaced',
  async (t) => {
    const [storage, replaced] = [new FalconError('DISK_FAILED', ''), new FalconError('MEMBER_REPLACED', '')];
    t.equal(exitStatusOf(storage, { isUnit: true, leavesGuest: true }), exitCodes.failure);
    t.equal(exitStatusOf(storage, { isUnit: true, leavesGuest: false }), exitCodes.storage);
    t.equal(exitStatusOf(storage, { isUnit: false, leavesGuest: true }), exitCodes.storage);
    t.equal(exitStatusOf(replaced, { isUnit: true, leavesGuest: true }), exitCodes.configuration);
  },
);

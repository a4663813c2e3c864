/** A fake VM with the events, points and usage that one has after some weeks. */
import type { EventView, PointView, UsagePoint, VmView } from '../../src/ui/schemas.js';
import { packageVersion } from './ui-states.js';
import { FakeVm } from './ui.js';

const events = [
  ['h1', 'start', 'h1 started', `version ${packageVersion}; it was stopped`, null],
  ['h1', 'resync', 'initial sync of h2 completed (6.1 GiB, pause 41 ms)', 'it had no guest', 21_000],
  ['h1', 'protected', 'the VM tolerates 1 host failure', 'h1 in-sync, h2 in-sync, h3 witness', null],
] as const;

const pointAt = (at: string, more: Partial<PointView>): PointView => ({
  ...{
    name: `${at.replaceAll(/[-:]/g, '')}.qcow2`,
    label: null,
    at,
    kind: 'incremental',
    consistency: 'file-system',
  },
  ...{
    bytes: 3e8,
    verifiedAt: null,
    crashReason: null,
    storedIn: ['vault:/srv/backups/shop'],
    problem: null,
    ...more,
  },
});

export function busyVm(view: VmView): FakeVm {
  const vm = new FakeVm(view.id);
  vm.current = view;
  vm.events = events.map(([node, event, detail, reason, durationMs]): EventView => ({
    ...{
      at: new Date().toISOString(),
      node,
      source: 'cluster',
      event,
      severity: 'corrected',
      detail,
      reason,
      durationMs,
    },
  }));
  const points = [
    pointAt('2026-03-02T01:00:00Z', { kind: 'full', bytes: 61e9, verifiedAt: '2026-03-07T12:00:00Z' }),
    pointAt('2026-03-08T16:20:00Z', { label: 'before-upgrade' }),
    pointAt('2026-03-09T08:30:00Z', {}),
  ];
  if (view.schedule?.state !== 'none')
    vm.repository = { points, total: points.length, unread: [], error: null };
  if (view.usage !== null) vm.usageAt = usageAt;
  return vm;
}

function usageAt(now: number): UsagePoint[] {
  return Array.from({ length: 140 }, (_, i) => {
    const load = 1 + Math.sin(i / 9) * Math.sin(i / 2.3) * 0.6;
    return {
      ...{
        at: new Date(now - 2000 * (139 - i)).toISOString(),
        primary: i < 50 ? 'h2' : 'h1',
        cpus: 1.3 * load,
      },
      ...{ readBytesPerSecond: 2e6 * load ** 2, writtenBytesPerSecond: 9e6 * (2 - load) },
      ...{ receivedBytesPerSecond: 4e5 * load, sentBytesPerSecond: 2e6 * load },
    };
  });
}

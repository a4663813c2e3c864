/** A member is not ready while STP blocks one of the bridge ports that the VM's frames pass. */
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setImmediate } from 'node:timers/promises';

import t from 'tap';

import { SpanningTree } from '../../src/adapters/host/spanning-tree.js';
import type { StatusRow } from '../../src/api/admin/status.js';
import { Readiness, type ReadinessPorts, unprobed } from '../../src/engine/vm/readiness.js';
import type { Survey } from '../../src/engine/vm/roster.js';
import { BridgeWait } from '../../src/operations/lifecycle/bridge-wait.js';
import type { PlaneProgress } from '../../src/ports/data-plane.js';
import { temporaryDirectory } from '../support/directory.js';

const [disabled, listening, learning, forwarding, blocking] = [0, 1, 2, 3, 4] as const;

/** As /sys/class/net shows the bridge br0 with ports in these states. Those named vm* are taps. */
function bridgeWith(ports: Readonly<Record<string, number>>, stp = 1): SpanningTree {
  const devices = temporaryDirectory(t);
  const write = (path: string, value: number | string): void => {
    mkdirSync(dirname(join(devices, path)), { recursive: true });
    writeFileSync(join(devices, path), `${value}\n`);
  };
  write('br0/bridge/stp_state', stp);
  write('br0/bridge/forward_delay', 1500);
  for (const [port, state] of Object.entries(ports)) {
    write(`${port}/brport/state`, state);
    write(`${port}/address`, `fe:54:00:00:00:0${port.at(-1)}`);
    write(`br0/brif/${port}`, '');
    symlinkSync('../../br0', join(devices, port, 'brport/bridge'));
    if (port.startsWith('vm')) write(`${port}/tun_flags`, '0x1002');
  }
  return new SpanningTree(devices);
}

void t.test('each tap must forward, and one uplink', async (t) => {
  const blocked = (ports: Record<string, number>, stp?: number): string | null =>
    bridgeWith({ vm0: forwarding, vm1: forwarding, eno1: forwarding, ...ports }, stp).blockedPort([
      'vm0',
      'vm1',
      'gone',
    ]);
  t.equal(blocked({}), null);
  t.equal(blocked({ vm0: disabled }), 'vm0 is disabled');
  t.equal(blocked({ vm0: listening }), 'vm0 is listening');
  t.equal(blocked({ vm1: learning }), 'vm1 is learning');
  t.equal(blocked({ vm7: listening }), null, "another VM's tap");
  t.equal(blocked({ eno1: learning, vm7: forwarding, fwpr100p0: forwarding }), 'eno1 is learning');
  t.equal(blocked({ eno2: blocking }), null, 'a redundant uplink');
  t.equal(blocked({ eno1: disabled }), null, 'guests on this host are still reached');
  t.equal(blocked({ vm0: disabled }, 0), null, 'without STP it forwards once it has its carrier');
});

void t.test("a bridge's delay, and libvirt's tap", async (t) => {
  t.same(
    [1, 0].map((stp) => bridgeWith({}, stp).delaySeconds('br0')),
    [30, 0],
  );
  const bridge = bridgeWith({ eno2: forwarding, vm1: forwarding, vm2: listening });
  t.same([bridge.tapOfNic('52:54:00:00:00:02'), bridge.tapOfNic('52:54:00:00:00:03')], ['vm2', undefined]);
});

void t.test('a blocked member is not ready at once, and withdraws from the LAN probe', async (t) => {
  let port: string | null = 'vm0 is listening';
  const ports = {
    blockedPort: () => Promise.resolve(port),
    plane: { probeLan: () => undefined },
    keeper: { state: { phase: 'running' }, runs: true, has: () => false },
    checkpoints: { run: () => undefined, hasFailed: false },
    adoption: { obstacle: null },
    ...{ primary: () => null, isPaused: () => false, log: () => undefined },
  };
  const options = { ...unprobed, pingMs: 500, linkSilentMs: 2000, probesLan: true };
  const readiness = new Readiness(0, options, ports as unknown as ReadinessPorts);
  const progress = {
    ...{ heldSince: null, log: { fault: null }, stream: { requestedAt: null } },
    lan: { beaconAt: [], answeredAt: 0, inputWaits: false },
  } as unknown as PlaneProgress;
  const report = { faults: [], conditions: [], phase: 'running', missesBeacons: 0, lanProven: true };
  let now = 0;
  const after = async (ms: number): Promise<unknown[]> => {
    for (const end = now + ms; now < end; now += 100) {
      readiness.tick(now, progress, { others: [{ node: 1, report }] } as unknown as Survey);
      await setImmediate();
    }
    return [readiness.report.faults, readiness.isDisconnected, readiness.report.missesBeacons];
  };
  t.same(await after(200), [['LAN_LINK_DOWN'], true, null]);
  t.same(await after(30_000), [['LAN_LINK_DOWN'], true, null]);
  port = null;
  t.same(await after(700), [[], false, 0], 'the silence meanwhile is not held against its link');
});

void t.test(
  'a start waits until the verdict counts a member that was blocked, but not for ever',
  async (t) => {
    const rows = (backup: object, isCounted: boolean): StatusRow[] => {
      const members = [{ node: 'h2', ...(!isCounted && { reason: { code: 'LAN_LINK_DOWN' } }) }];
      return [
        { node: 'h1', role: 'primary', view: 1, uptimeMs: 5000, protection: { members } },
        { node: 'h2', role: 'backup', view: 1, uptimeMs: 5000, ...backup },
      ] as unknown as StatusRow[];
    };
    const wait = new BridgeWait();
    t.equal(wait.awaited(rows({}, false)), null, 'a link that is down for another reason');
    t.match(wait.awaited(rows({ blockedPort: 'vm0 is learning' }, false)), /STP.* h2$/);
    t.match(wait.awaited(rows({}, false)), /STP.* h2$/);
    t.equal(wait.awaited(rows({}, true)), null);
    t.equal(wait.awaited(rows({ blockedPort: 'vm0 is blocking', uptimeMs: 100_000 }, false)), null);
  },
);

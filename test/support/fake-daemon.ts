/**
 * A daemon that only keeps up appearances: it takes falcond's options, writes its pid file, and answers on
 * the admin socket. FAKE_DAEMON says how it is to behave, as JSON: FakeBehaviour by node name.
 */
import { rmSync, writeFileSync } from 'node:fs';
import { parseArgs } from 'node:util';

import { loadCluster, nodePaths } from '../../src/api/directory/cluster.js';
import { formats } from '../../src/lib/formats.js';
import { findDaemon } from '../../src/api/host/lifecycle.js';
import { startAdminServer } from '../../src/api/admin/server.js';
import type {
  BootWaitStatus,
  DivergenceReport,
  RdmaStatus,
  ReplicaStatus,
  VerifyResult,
} from '../../src/api/admin/status.js';
import type { Verdict } from '../../src/guest/verdict.js';
import { FalconError, formatError } from '../../src/lib/errors.js';

export interface FakeBehaviour {
  /** Ends at once with this record as the last line of its log. */
  readonly failWith?: { readonly code: string; readonly msg: string };
  /** Ends with `failWith` only when it has answered so many questions: cluster/launch asks one, and `up` the next. */
  readonly failsAfterAnswers?: number;
  /** Is never primary, and its gate stays closed. */
  readonly passive?: boolean;
  /** As primary, this peer cannot be fed any more. */
  readonly losesPeer?: string;
  /** This peer is configured differently. */
  readonly refusesPeer?: string;
  /** Its tap shows nothing, and its guest has not taken so many entries. */
  readonly deafBehind?: number;
  /** As primary it has no guest, and this peer may have the last one. */
  readonly waitsFor?: string;
  /** Its guest has powered itself off. */
  readonly poweredOff?: boolean;
  /** Takes no notice of `shutdown` and SIGTERM. */
  readonly stubborn?: boolean;
}

const fakeRdma: RdmaStatus = {
  device: 'mlx5_0',
  port: 1,
  gid: '::ffff:10.77.0.1',
  gidIndex: 3,
  linkLayer: 'ethernet',
  mtuBytes: 4096,
  inlineBytes: 256,
  posted: 2500,
  signaled: 100,
  signaledFraction: 0.04,
  inlined: 2304,
  inlineFraction: 0.96,
  staged: 96,
  stagedFraction: 0.04,
  probes: 7,
  retries: { local_ack_timeout_err: 2, packet_seq_err: 1 },
};
function fakeWait(name: string): BootWaitStatus {
  const text = 'the peer speaks version 5, this node 7 (from 10.77.0.1)';
  const trouble = { code: 'VERSION_MISMATCH', detail: text, at: '2026-01-02T03:04:05.678Z' };
  const member = { name, connected: false, trouble, wholeAt: '2026-01-02T03:04:01.234Z', disks: null };
  return { guest: 'none', since: '2026-01-02T03:04:06.000Z', members: [member], bootAt: null, boots: 0 };
}

function fakeDivergence(name: string, status: ReplicaStatus): DivergenceReport {
  return {
    node: name,
    role: status.role,
    checks: 33,
    applications: status.outputs,
    members: status.role === 'primary' ? [{ node: 'h3', agreed: 31, late: 2, diverged: 1, skipped: 0 }] : [],
    healsWanted: status.role === 'primary' ? 1 : 0,
    divergences:
      name === 'h2'
        ? []
        : [
            {
              view: 3,
              op: 77,
              index: 0,
              member: 'h3',
              client: '10.77.1.1:40000',
              clientIss: 1,
              port: 6379,
              position: 120,
              agreed: 100,
              cause: '',
              firstDifferent: 103,
              expected: name === 'h1' ? '2b4f4b0d0a' : null,
              found: '2b4e4f0d0a',
              from: 102,
            },
          ],
  };
}

/** h2's guest differs somewhat; comparing with h3's does not come to an end. */
function fakeVerification(source: string, target: string): VerifyResult {
  if (target === 'h3') throw new FalconError('VERIFY_ABANDONED', 'its connection broke');
  return {
    ...{ source, target, reason: 'verify', ok: true, why: '', view: 3, op: 118 },
    durationMs: 180.4,
    pauseMs: 31.2,
    findings: {
      ...{ pages: 24_813, equal: 24_764, differing: 49 },
      firstPages: Array.from({ length: 16 }, (_unused, index) => 7701 + 3 * index),
      devices: {
        parts: 37,
        differing: [
          { name: 'timer', bytes: 6, of: 24 },
          { name: 'cpu', bytes: 2, of: 1976 },
        ],
        trouble: null,
      },
      ...{ service: null, flows: 21, flowsDiffering: 1 },
      framesWaiting: { source: 0, target: 2 },
      targetPauseMs: 33.7,
    },
  };
}

/** Every member whose daemon runs is in sync. */
function fakeVerdict(
  directory: string,
  names: readonly string[],
  outage: Verdict<string>['outage'],
  away?: string,
): Verdict<string> {
  const running = names.filter((node) => node !== away && findDaemon(directory, node) !== null);
  const designed = (names.length - 1) / 2;
  const spare = Math.max(0, running.length - designed - 1);
  return {
    serving: outage === null,
    tolerated: outage === null ? spare : 0,
    designed,
    outage,
    members: names.map((node) =>
      running.includes(node)
        ? { node, standing: 'in-sync', votes: true, neededFor: spare === 0 ? 'quorum' : null }
        : { node, standing: 'unreachable', votes: false, neededFor: null },
    ),
  };
}

function fail(behaviour: FakeBehaviour): never {
  process.stdout.write(`${JSON.stringify({ level: 60, ...behaviour.failWith })}\n`);
  process.exit(1);
}

async function main(): Promise<void> {
  const { values } = parseArgs({ options: { dir: { type: 'string' }, node: { type: 'string' } } });
  const { dir = '', node: name = '' } = values;
  const behaviours = JSON.parse(process.env['FAKE_DAEMON'] ?? '{}') as Record<string, FakeBehaviour>;
  const behaviour = behaviours[name] ?? {};
  if (behaviour.failWith !== undefined && behaviour.failsAfterAnswers === undefined) fail(behaviour);
  const { config } = loadCluster(dir);
  const paths = nodePaths(dir, name);
  const index = config.nodes.findIndex((node) => node.name === name);
  const primary = index === 0 && behaviour.passive !== true;
  const started = performance.now();
  let power: ReplicaStatus['power'] =
    behaviour.poweredOff === true
      ? { desired: 'stopped', lastHalt: 'poweroff' }
      : { desired: 'running', lastHalt: null };
  const verdict = (): Verdict<string> => {
    const names = config.nodes.map((node) => node.name);
    if (behaviour.waitsFor !== undefined) return fakeVerdict(dir, names, 'waiting', behaviour.waitsFor);
    return fakeVerdict(dir, names, power.desired === 'running' ? null : 'stopped', behaviour.losesPeer);
  };

  const status = (): ReplicaStatus => ({
    node: name,
    index,
    pid: process.pid,
    uptimeMs: performance.now() - started,
    version: '0.0.0',
    qemuVersion: null,
    starting: false,
    slowdowns: [],
    detection: { leaseMs: 40, configuredLeaseMs: 40, recentElections: 0 },
    formats,
    spoken: formats.protocol.newest,
    cluster: config.cluster,
    role: primary ? 'primary' : 'backup',
    view: 3,
    primary: behaviour.passive === true ? null : (config.nodes[0]?.name ?? null),
    firstOp: 1,
    lastOp: 120,
    durableOp: 120,
    commitOp: 119,
    deliveredOp: 118,
    lagOps: behaviour.deafBehind ?? 1,
    lease: { held: primary, remainingMs: primary ? 38 : null },
    gate: primary && behaviour.waitsFor === undefined ? 'open' : 'closed',
    admitted: primary,
    guest: {
      state: config.vm.kind === 'none' ? 'none' : 'ready',
      epoch: 1,
      pid: null,
      syncOp: 0,
      frozen: null,
    },
    hardware: config.vm.kind === 'none' ? null : { accelerator: 'tcg', cpus: 2, memoryMiB: 256, disks: [] },
    disks: null,
    bootWait: primary && behaviour.waitsFor !== undefined ? fakeWait(behaviour.waitsFor) : null,
    protection: primary ? verdict() : null,
    power,
    durability: config.durability,
    fabric: config.fabric,
    lan: config.lan,
    heardInsteadBy: behaviour.deafBehind === undefined ? [] : [config.nodes[0]?.name ?? ''],
    recovering: false,
    peers: config.nodes
      .filter((node) => node.name !== name)
      .map((node) => ({
        name: node.name,
        connected: node.name !== behaviour.refusesPeer,
        state:
          node.name === behaviour.refusesPeer
            ? 'down'
            : primary && node.name === behaviour.losesPeer
              ? 'lost'
              : 'up',
        trouble:
          primary && node.name === behaviour.losesPeer
            ? { code: 'WAL_READ', detail: 'op 5: Input/output error', at: '2026-01-02T03:04:05.678Z' }
            : null,
        address: '127.0.0.1',
        paths: [],
        silentMs: 0,
        breaks: 0,
        refused:
          node.name === behaviour.refusesPeer
            ? {
                code: 'SETTINGS_DIFFER',
                detail: `timing.leaseMs is 40 on ${name} and 200 on ${node.name}`,
                at: '2026-01-02T03:04:05.678Z',
              }
            : null,
        ackedOp: 119,
        // While one member cannot be fed, the others have come back late.
        anewFromOp:
          primary && behaviour.losesPeer !== undefined && node.name !== behaviour.losesPeer ? 17 : null,
        guest: true,
        witness: false,
      })),
    sync: { active: null, last: [], verifying: null, verified: [] },
    link: {
      writes: 2400,
      writtenBytes: 307_200,
      reads: 0,
      wakesSent: 12,
      wakesReceived: 11,
      errors: 0,
      rdma: config.fabric === 'verbs' ? fakeRdma : null,
    },
    refused: { secret: index, version: 0, other: 0, unfinished: 2 * index },
    release: { mode: 'immediate', inSync: null, waitsMs: null, waitP50Ms: 0, waitP99Ms: 0, copies: null },
    healsWaiting: [],
    outputs: [
      {
        port: 6379,
        flowsEnded: 4,
        flowsCut: 1,
        bytes: 70_000,
        datagrams: 0,
        datagramBytes: 0,
        agreed: primary ? 0 : 31,
        late: primary ? 0 : 2,
        diverged: name === 'h3' ? 1 : 0,
        skipped: 0,
        unchecked: 0,
        summary: '00',
      },
    ],
    counters: { frames: 7 },
  });
  let answers = 0;
  const server = await startAdminServer(paths.adminSocket, {
    status: () => {
      answers += 1;
      if (answers === behaviour.failsAfterAnswers) setTimeout(() => fail(behaviour), 10);
      return status();
    },
    verdict: () => ({ verdict: behaviour.passive === true ? null : verdict() }),
    shutdown: () => {
      if (behaviour.stubborn !== true) setTimeout(stop, 10);
      return { stopping: true };
    },
    'transfer-leader': (params) => params,
    sync: (params) => params as never,
    verify: (params) => fakeVerification(name, params.node),
    member: (params) => params,
    reserve: () => ({ reserved: true }),
    power: (params) => {
      const { desired, graceMs } = params;
      power = { desired, lastHalt: graceMs === 0 ? 'cut' : 'poweroff' };
      return {};
    },
    events: () => [],
    boot: () => ({ waitsFor: [] }),
    divergence: () => fakeDivergence(name, status()),
  });
  writeFileSync(paths.pidFile, `${process.pid}\n`);

  function stop(): void {
    if (behaviour.stubborn === true) return;
    void server.close().then(() => {
      rmSync(paths.pidFile, { force: true });
      process.exit(0);
    });
  }
  process.on('SIGTERM', stop);
}

try {
  await main();
} catch (error) {
  process.stdout.write(`${formatError(error, 'falcond')}\n`);
  process.exit(1);
}

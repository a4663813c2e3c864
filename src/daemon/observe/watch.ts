/** The sources of this replica's guard: the host's kernel, the VM's service, and the operator's programs. */
import { networkInterfaces } from 'node:os';

import { deviceNames, volumesOf } from '../../adapters/host/host-devices.js';
import { HostWatch } from '../../adapters/host/host-watch.js';
import type { NativeAddon } from '../../adapters/addon/native.js';
import { ServiceProbe } from '../../adapters/host/service-probe.js';
import type { AdminParams } from '../../api/admin/admin-requests.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import type { EventRecord } from '../../api/admin/events.js';
import { cardsOf } from '../../api/config/vm-config.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import type { Decided, EngineGuardOptions } from '../../engine/types.js';
import type { Observation } from '../../guard/types.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { inEngine, type SideJob } from '../../lib/side-job.js';

export function guardOptions({ guard, output }: ClusterConfig): EngineGuardOptions {
  const { correctedMax, correctedWindowMs, silentMs, logSlowMs, service } = guard;
  return {
    ...{ correctedMax, correctedWindowMs, silentMs, logSlowMs },
    // With `synchronised`, a response waits for a resync, so the resync must not wait for a response.
    muteMs: output.release === 'synchronised' ? Infinity : bounds.guestMuteMs,
    graceMs: bounds.guardGraceMs,
    provenMs: silentMs + bounds.guardGraceMs,
    forgetMs: bounds.guardForgetMs,
    restarts: service.restarts,
    restartWindowMs: service.failureTimeoutMs,
  };
}

export interface WatchPorts {
  readonly native: NativeAddon;
  readonly engine: ReplicaEngine;
  /** The log and the disk images. */
  readonly files: readonly string[];
  /** The RDMA device in use, if any. */
  readonly rdma: () => string | null;
  readonly now: () => number;
  readonly missing: (what: string) => void;
}

export function watchHost(job: SideJob, config: ClusterConfig, node: NodeConfig, ports: WatchPorts): void {
  const { native, engine, now, missing } = ports;
  const { guard, cluster } = config;
  const observed = (observation: Observation): void =>
    inEngine(() => engine.vm.guard.observe(now(), observation));
  const volumes = volumesOf([...ports.files, process.execPath]);
  const host = new HostWatch(job, {
    devices: () => deviceNames({ volumes, interfaces: interfacesOf(config, node), rdma: ports.rdma() }),
    ...{ native, observed, missing, hardware: guard.hardware, links: guard.links },
    name: `falcon-${cluster.slice(-8)}-${node.name}`,
  });
  host.start();
}

export function probeService(
  job: SideJob,
  { guard, vm }: ClusterConfig,
  node: NodeConfig,
  { engine, now }: WatchPorts,
): void {
  const { probe, ...rest } = guard.service;
  if (probe === 'none' || vm.kind === 'none' || !node.vm) return;
  new ServiceProbe(job, {
    ...{ ...rest, probe, address: vm.address, port: vm.port },
    serves: () =>
      engine.role === 'primary' &&
      engine.serves &&
      !engine.vm.guest.has('starting') &&
      // A rescue system does not run the VM's service.
      engine.vm.admin.machine.state.rescue === null &&
      engine.vm.blockedPort === null,
    failed: (detail, answered) => inEngine(() => engine.vm.guard.probeFailed(now(), detail, answered)),
    recovered: () => inEngine(() => engine.vm.guard.recovered(now(), 'probe')),
  }).start();
}

/** The network interfaces that carry replication or the VM's traffic, and those that the operator has named. */
function interfacesOf({ guard, vm }: ClusterConfig, node: NodeConfig): string[] {
  const own = Object.entries(networkInterfaces())
    .filter(([, addresses]) => addresses?.some(({ address }) => address === node.address))
    .map(([label]) => label.replace(/:.*/, ''));
  return [...own, ...cardsOf(vm).map(({ tap }) => tap), ...guard.links];
}

/** Passes on another program's observation, or that a host's fault has cleared. Errors: REQUEST_INVALID. */
export function report({ vm: { guard } }: ReplicaEngine, params: AdminParams<'report'>, now: number): void {
  const { source, scope, severity, detail } = params;
  if (severity === 'mended') {
    if (scope !== 'host')
      throw new FalconError('REQUEST_INVALID', 'mended is for the scope host', { path: 'severity' });
    return guard.repaired(now);
  }
  if (source === undefined || detail === undefined)
    throw new FalconError('REQUEST_INVALID', 'source and detail must be texts');
  guard.observe(now, { source: shortened(source), scope, severity, detail: shortened(detail) });
}

/** For the journal, which stays in memory. A slice alone would keep the whole text there. */
function shortened(text: string): string {
  return structuredClone(text.slice(0, bounds.logLineMaxChars));
}

export function eventOf(
  { decision, because, reason, afterMs }: Decided,
  node: string,
  view: number,
): EventRecord {
  const { source, scope, severity, detail } = because;
  const at = new Date().toISOString();
  return { at, node, view, source, scope, severity, detail, decision, reason, afterMs: Math.round(afterMs) };
}

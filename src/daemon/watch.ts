/** What this replica's guard hears of: the host's kernel, the VM's service, and programs of the operator's. */
import { execFile } from 'node:child_process';
import { networkInterfaces } from 'node:os';

import { deviceNames, volumesOf } from '../adapters/host/host-devices.js';
import { HostWatch } from '../adapters/host/host-watch.js';
import type { NativeAddon } from '../adapters/addon/native.js';
import { ServiceProbe } from '../adapters/host/service-probe.js';
import type { AdminParams } from '../api/admin-requests.js';
import type { ClusterConfig, NodeConfig } from '../api/config.js';
import type { EventRecord } from '../api/events.js';
import { cardsOf } from '../api/vm-config.js';
import type { EngineGuardOptions, Verdict } from '../engine/vm/guard.js';
import type { ReplicaEngine } from '../engine/replica.js';
import type { Observation } from '../guard/types.js';
import { bounds } from '../lib/bounds.js';
import { FalconError, messageOf } from '../lib/errors.js';

export function guardOptions({ guard, output }: ClusterConfig): EngineGuardOptions {
  const { correctedMax, correctedWindowMs, silentMs, logSlowMs, service } = guard;
  return {
    ...{ correctedMax, correctedWindowMs, silentMs, logSlowMs },
    // Answers that wait for a copy cannot wait for an answer.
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

/** Returns what ends it. */
export function startWatch(config: ClusterConfig, node: NodeConfig, ports: WatchPorts): () => void {
  const { native, engine, now, missing } = ports;
  const { guard, vm, cluster } = config;
  const observed = (observation: Observation): void => engine.vm.guard.observe(now(), observation);
  const volumes = volumesOf([...ports.files, process.execPath]);
  const host = new HostWatch({
    devices: () => deviceNames({ volumes, interfaces: interfacesOf(config, node), rdma: ports.rdma() }),
    ...{ native, observed, missing, hardware: guard.hardware, links: guard.links },
    name: `falcon-${cluster.slice(-8)}-${node.name}`,
  });
  const { probe, ...rest } = guard.service;
  const service =
    probe === 'none' || vm.kind === 'none' || !node.vm
      ? null
      : new ServiceProbe({
          ...{ ...rest, probe, address: vm.address, port: vm.port },
          serves: () => engine.role === 'primary' && engine.serves,
          failed: (detail, answered) => engine.vm.guard.probeFailed(now(), detail, answered),
          recovered: () => engine.vm.guard.recovered(now(), 'probe'),
        });
  return () => {
    host.close();
    service?.close();
  };
}

/** The network interfaces that carry replication or the VM's traffic, and those that the operator has named. */
function interfacesOf({ guard, vm }: ClusterConfig, node: NodeConfig): string[] {
  const own = Object.entries(networkInterfaces())
    .filter(([, addresses]) => addresses?.some(({ address }) => address === node.address))
    .map(([label]) => label.replace(/:.*/, ''));
  return [...own, ...cardsOf(vm).map(({ tap }) => tap), ...guard.links];
}

/** What another program has noticed, or that a host's trouble is over. Errors: REQUEST_INVALID. */
export function report({ vm: { guard } }: ReplicaEngine, params: AdminParams<'report'>, now: number): void {
  const { source, scope, severity, detail } = params;
  if (severity === 'mended') {
    if (scope !== 'host')
      throw new FalconError('REQUEST_INVALID', 'mended is for the scope host', { path: 'severity' });
    return guard.mended(now);
  }
  if (source === undefined || detail === undefined)
    throw new FalconError('REQUEST_INVALID', 'source and detail must be texts');
  guard.observe(now, { source, scope, severity, detail });
}

export function eventOf(
  { decision, because, reason, afterMs }: Verdict,
  node: string,
  view: number,
): EventRecord {
  const { source, scope, severity, detail } = because;
  const at = new Date().toISOString();
  return { at, node, view, source, scope, severity, detail, decision, reason, afterMs: Math.round(afterMs) };
}

/** Runs guard.notify. What it makes of that is its own affair. */
export function notify({ guard }: ClusterConfig, event: EventRecord, missing: (what: string) => void): void {
  const [program, ...args] = guard.notify ?? [];
  if (program === undefined || event.decision === 'note') return;
  const { node, source, scope, severity, decision, detail, reason } = event;
  const env = {
    ...process.env,
    FALCON_NODE: node,
    FALCON_DECISION: decision,
    FALCON_SOURCE: source,
    FALCON_SCOPE: scope,
    FALCON_SEVERITY: severity,
    FALCON_DETAIL: detail,
    FALCON_REASON: reason,
  };
  execFile(program, args, { env, timeout: bounds.guardNotifyMs }, (error) => {
    if (error !== null) missing(`guard.notify: ${messageOf(error)}`);
  });
}

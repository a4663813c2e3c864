/**
 * One host's part of `falcon selftest`, for the length of a session. It takes charge of a test VM before that exists, so it can
 * never act on another VM. It also removes the VM if the command is killed or cut off.
 */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { type ClusterPlace, openPlace } from '../../api/directory/cluster.js';
import { guestIdentity } from '../../api/host/guest-identity.js';
import { daemonProcess, type Say, stopCluster } from '../../api/host/lifecycle.js';
import { FalconError, formatError } from '../../lib/errors.js';
import { findGuestProcesses } from '../../lib/guest-processes.js';
import { signalProcess } from '../../lib/process-identity.js';
import { repositoryRoot } from '../../lib/root.js';
import type { HostParams } from '../host-requests.js';
import { clusterHere } from '../hosted.js';
import { LocalHost } from '../local-host.js';
import { removeClusterFiles } from '../removal.js';
import { arriving } from '../requests.js';
import { hostedClusters } from '../unit.js';
import { makeNetwork, openClientSocket, removeNetwork } from './network.js';
import { type Platform, thisPlatform } from './platform.js';
import { Relay, type Relayed } from './relay.js';
import { testVm } from './test-vm.js';

interface Charge {
  readonly cluster: string;
  readonly directory: string;
  /** All replicas run on this machine. */
  readonly isLocal: boolean;
  readonly expiry: NodeJS.Timeout;
}

export class SelftestAgent {
  private readonly say: Say;
  private charge: Charge | null = null;
  private relay: Promise<Relay> | null = null;
  private frozen: string | null = null;

  constructor(say: Say) {
    this.say = say;
  }

  /** Errors: REQUEST_INVALID, CLUSTER_EXISTS, TAP_OPEN. */
  open({ cluster, directory: local, limitMs }: HostParams<'selftest-open'>): Platform {
    if (this.charge !== null) throw new FalconError('REQUEST_INVALID', 'this session has a test VM already');
    const directory = local ?? join(hostedClusters, cluster);
    if (existsSync(join(directory, 'falcon.json')) || existsSync(arriving(cluster)))
      throw new FalconError('CLUSTER_EXISTS', directory);
    const expire = (): void => void this.close().catch((error: unknown) => this.say(formatError(error)));
    this.charge = { cluster, directory, isLocal: local !== null, expiry: setTimeout(expire, limitMs) };
    if (local === null) makeNetwork(cluster);
    return thisPlatform();
  }

  async exchange({ datagram }: HostParams<'selftest-exchange'>): Promise<Relayed | null> {
    return (await this.openRelay()).exchange(Buffer.from(datagram, 'base64'));
  }

  /** It freezes at the worst moment, when a client has just been answered. Errors: DAEMON_UNREACHABLE, SELFTEST_FAILED. */
  async kill({ node, step }: HostParams<'selftest-kill'>): Promise<void> {
    const place = testVmIn(this.requireCharge());
    const daemon = place && daemonProcess(place.directory, node);
    if (place === null || daemon === null)
      throw new FalconError('DAEMON_UNREACHABLE', `the test VM has no daemon of ${node}`);
    if (step === 'freeze') {
      this.frozen = node;
      await (await this.openRelay()).atNextReply(() => signalProcess(daemon, 'SIGSTOP'));
    } else {
      const guests = findGuestProcesses(guestIdentity(place, node));
      for (const one of [...guests, daemon]) signalProcess(one, 'SIGKILL');
      this.frozen = null;
    }
  }

  /** Errors: STOP_FAILED, DESTROY_FAILED, TAP_OPEN. */
  async close(): Promise<void> {
    const { charge, relay } = this;
    if (charge === null) return;
    this.charge = this.relay = null;
    clearTimeout(charge.expiry);
    (await relay?.catch(() => null))?.close();
    try {
      await this.removeVm(charge);
    } finally {
      if (!charge.isLocal) removeNetwork(charge.cluster);
    }
  }

  private async removeVm(charge: Charge): Promise<void> {
    rmSync(arriving(charge.cluster), { recursive: true, force: true });
    const place = testVmIn(charge);
    if (place === null) return;
    const frozen = this.frozen === null ? null : daemonProcess(place.directory, this.frozen);
    if (frozen !== null) signalProcess(frozen, 'SIGKILL');
    if (charge.isLocal) await stopCluster(repositoryRoot, place, this.say);
    else await new LocalHost(place, clusterHere(charge.cluster).node, this.say).stop({ when: 'ordered' });
    const kept = removeClusterFiles(place);
    if (kept.length > 0) throw new FalconError('DESTROY_FAILED', kept.join(', '));
  }

  /** On one machine the network exists only once the VM has been started. */
  private openRelay(): Promise<Relay> {
    this.relay ??= openClientSocket(this.requireCharge().cluster).then((socket) => new Relay(socket));
    return this.relay;
  }

  private requireCharge(): Charge {
    if (this.charge === null) throw new FalconError('REQUEST_INVALID', 'this session has no test VM');
    return this.charge;
  }
}

/** null: it has not been made, or another VM has been made in its place. */
function testVmIn({ cluster, directory }: Charge): ClusterPlace | null {
  if (!existsSync(join(directory, 'falcon.json'))) return null;
  const place = openPlace(directory);
  const { vm } = place.config;
  return place.config.cluster === cluster && vm.kind === 'qemu' && vm.name === testVm.name ? place : null;
}

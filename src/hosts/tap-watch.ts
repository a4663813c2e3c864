/**
 * Restores a replica's taps when the host's network is restarted, and clears stale connection tracking. It has the
 * privileges for that, which the daemon lacks.
 */
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';

import { restoreTap } from '../adapters/host/bridge.js';
import { type ClusterConfig, type NodeConfig, parseConfig } from '../api/config/config.js';
import { tapsOf } from '../api/config/taps.js';
import { cardsOf } from '../api/config/vm-config.js';
import { type ClusterPlace, nodeNamed, nodePaths } from '../api/directory/cluster.js';
import type { Say } from '../api/host/lifecycle.js';
import { bounds } from '../lib/bounds.js';
import { type JoinedTap, parsePort, vlanBridgeOf } from '../lib/bridge-port.js';
import { formatError } from '../lib/errors.js';
import { sleep } from '../lib/time.js';
import { watchConntrack } from './conntrack-watch.js';
import { LocalHost } from './local-host.js';

/** `supervised`: systemd stops it. Otherwise it returns when the replica has ended. */
export async function watchTaps(
  place: ClusterPlace,
  node: NodeConfig,
  supervised: boolean,
  say: Say,
): Promise<void> {
  const host = new LocalHost(place, node, say);
  watchConntrack(nodePaths(place.directory, node.name).lan, say);
  const changes = new LinkChanges();
  const failures = new Map<string, string>();
  let taps: readonly JoinedTap[] = [];
  for (; ; await changes.next(taps)) {
    // As the daemon runs: falcon.json may have edits that were not applied.
    const config = await host.ask('config').then(parseConfig, () => null);
    if (config !== null) taps = tapsOf(config, withBridges(config, nodeNamed(config, node.name)));
    else if (!(await isAlive(host))) {
      if (supervised) continue;
      return changes.close();
    }
    for (const tap of taps) restore(tap, failures, say);
  }
}

/** A host that is a namespace has those of cluster/hosts/net. */
function withBridges({ vm }: ClusterConfig, node: NodeConfig): NodeConfig {
  return node.netns === null ? node : { ...node, bridges: cardsOf(vm).map((_card, index) => `br${index}`) };
}

async function isAlive(host: LocalHost): Promise<boolean> {
  const { running, orphan = false } = await host.fate();
  return running || orphan;
}

/** `failures`: by tap, so that each is reported once. */
function restore(joined: JoinedTap, failures: Map<string, string>, say: Say): void {
  const { tap, bridge } = joined;
  try {
    const lost = restoreTap(joined);
    if (lost !== null) say(`${tap} had lost its ${lost}, and is on ${bridge} again`);
    failures.delete(tap);
  } catch (error) {
    const text = formatError(error, 'falcon-host');
    if (failures.get(tap) !== text) say(text);
    failures.set(tap, text);
  }
}

/** Changes of VLANs and of Open vSwitch are not announced, and are found by the timer. */
class LinkChanges {
  private readonly monitor = spawn('setpriv', ['--pdeathsig', 'KILL', 'ip', '-oneline', 'monitor', 'link'], {
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  private names = new Set<string>();
  private changed = false;
  private wake = (): void => undefined;

  constructor() {
    this.monitor.on('error', () => undefined);
    createInterface(this.monitor.stdout).on('line', (line) => {
      if (!this.names.has(/\d+: ([^:@]+)/.exec(line)?.[1] ?? '')) return;
      this.changed = true;
      this.wake();
    });
  }

  /** Returns when one of these taps or their bridges has changed, or after a while. */
  async next(taps: readonly JoinedTap[]): Promise<void> {
    this.names = new Set(
      taps.flatMap(({ tap, bridge }) => [tap, parsePort(bridge).bridge, vlanBridgeOf(parsePort(bridge))]),
    );
    if (!this.changed)
      await new Promise<void>((resolve) => {
        const timer = setTimeout(resolve, bounds.tapLookMs);
        this.wake = () => resolve(clearTimeout(timer));
      });
    await sleep(bounds.tapSettleMs);
    this.changed = false;
  }

  close(): void {
    this.monitor.kill();
  }
}

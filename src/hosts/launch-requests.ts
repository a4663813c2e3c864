/** The requests about a cluster whose replicas all run on this machine, from the directory of `falcon-host serve DIR`. */
import { nodeNamed, openLastGood } from '../api/directory/cluster.js';
import { findDaemon, stopCluster, type Say } from '../api/host/lifecycle.js';
import { FalconError } from '../lib/errors.js';
import { repositoryRoot } from '../lib/root.js';
import { sleep } from '../lib/time.js';
import type { HostHandlers } from './host-requests.js';
import { launch, undoStart } from './launch.js';
import { LocalHost } from './local-host.js';
import { requireStoppable } from './stop-guard.js';

export type LaunchMethod = 'launch' | 'abort-launch' | 'undo-start' | 'stop-all';

export function launchHandlers(directory: string, say: Say): Pick<HostHandlers, LaunchMethod> {
  let abortedBy: string | null = null;
  const check = (): void => {
    if (abortedBy !== null) throw new FalconError('INTERRUPTED', `by ${abortedBy}`);
  };
  return {
    async launch({ node }) {
      const launched = await launch(directory, node, { check, pause: sleep }, { out: () => undefined, say });
      return launched.map(({ node: { name }, child, adopts }) => ({
        node: name,
        pid: child.pid ?? 0,
        adopts,
      }));
    },
    'abort-launch': ({ signal }) => void (abortedBy = signal),
    async 'undo-start'({ daemons, adopts }) {
      const place = openLastGood(directory);
      const other = daemons.find(({ node, pid }) => (findDaemon(place.directory, node) ?? pid) !== pid);
      if (other !== undefined)
        return say(`${other.node} was restarted meanwhile, so the replicas keep running`);
      const nodes = daemons.map(({ node }) => nodeNamed(place.config, node));
      await undoStart(place, nodes, adopts, say);
    },
    async 'stop-all'({ conditions }) {
      const place = openLastGood(directory);
      const { nodes } = place.config;
      await Promise.all(
        nodes.map((node) =>
          requireStoppable(
            new LocalHost(place, node, say),
            node.name,
            conditions[node.name] ?? { when: 'off' },
          ),
        ),
      );
      const running = nodes.filter(({ name }) => findDaemon(place.directory, name) !== null);
      await stopCluster(repositoryRoot, place, say);
      return running.map(({ name }) => name);
    },
  };
}

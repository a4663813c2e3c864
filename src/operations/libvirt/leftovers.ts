/** The list with which `falcon unprotect` ends: what is left on each host, and the command that removes it. */
import { join } from 'node:path';

import type { NodeConfig } from '../../api/config/config.js';
import { formerNodes } from '../../api/config/membership.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { type Leftover, type Leftovers, leftoversIn, leftoversOf } from '../../hosts/leftovers.js';
import { sessionWith } from '../../hosts/sessions.js';
import { hostedClusters } from '../../hosts/unit.js';
import { mebibyte } from '../../lib/disks.js';
import { oneLine } from '../../lib/one-line.js';
import { falconCommand, quoted } from '../../lib/shell.js';

/** Asks a host. Errors: HOST_UNREACHABLE. */
export type AskHost = (ssh: string) => Promise<Leftovers>;

/** `place`: the cluster as it was when `node` was its last member. `kept`: the paths that its removal has spared here. */
export async function describeLeftovers(
  place: ClusterPlace,
  node: NodeConfig,
  kept: readonly string[],
  ask: AskHost = (ssh) =>
    sessionWith(ssh).request('leftovers', { cluster: place.config.cluster }, boundsOf(place).adminSlowMs),
): Promise<string[]> {
  const { cluster } = place.config;
  const former = formerNodes(place.config);
  const here = [
    ...former.flatMap(({ name, ssh }) => (ssh === null ? leftoversIn(place, name) : [])),
    ...leftoversOf(cluster).data,
  ];
  const others = new Set(former.flatMap(({ ssh }) => (ssh === null || ssh === node.ssh ? [] : [ssh])));
  const there = await Promise.all(
    [...others].map(async (ssh) => (await linesOfHost(cluster, ask(ssh))).map((line) => `${ssh}: ${line}`)),
  );
  const foreign = kept.filter((path) => !here.some((one) => one.path === path));
  const lines = [
    ...[...here.map(lineOf), ...foreign.map((path) => `${path}, which is not Falcon's`)].map(
      (line) => `this host: ${line}`,
    ),
    ...there.flat(),
    ...linesOfOrigin(place, node),
  ];
  return lines.length === 0
    ? ['nothing of the cluster is left on its hosts']
    : ['left on the hosts:', ...lines.map((line) => `  ${oneLine(line)}`)];
}

function lineOf({ path, bytes }: Leftover): string {
  return `a former replica, ${Math.ceil(bytes / mebibyte)} MiB. Remove it: rm -r ${quoted(path)}`;
}

async function linesOfHost(cluster: string, answer: Promise<Leftovers>): Promise<string[]> {
  const destroy = falconCommand('destroy', join(hostedClusters, cluster));
  try {
    const { replica, data } = await answer;
    return [
      ...(replica === null ? [] : [`its replica and daemon. Remove them: ${destroy}`]),
      ...data.map(lineOf),
    ];
  } catch {
    return [`unreachable, so it may still have its replica and daemon. Remove them there: ${destroy}`];
  }
}

function linesOfOrigin({ config }: ClusterPlace, node: NodeConfig): string[] {
  const { domain } = qemuVmOf(config);
  if (domain?.origin === undefined || domain.origin === node.name || node.ssh === null) return [];
  const host = formerNodes(config).find(({ name }) => name === domain.origin)?.ssh ?? domain.origin;
  const commands = `${falconCommand('destroy', config.cluster)}; virsh undefine ${quoted(domain.name)}`;
  return [`${host}: the directory and the blocked domain of falcon protect. Remove them: ${commands}`];
}

/** Brings the secret of a cluster directory to all hosts. The steps are in src/api/directory/secret.ts. */
import { readSecret, secretDigest, secretSteps } from '../../api/directory/secret.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';

export interface SecretSurvey {
  /** The hosts have replaced the directory's secret with a newer one. */
  readonly isRetired: boolean;
  /** A host has another secret, or accepts one. */
  readonly differs: boolean;
  /** Daemons that were started with another. Whoever had that has learned the keys of their fabric. */
  readonly outdated: readonly string[];
}

/** `running`: the nodes whose daemons run. Errors: HOST_UNREACHABLE, SECRET_WRONG, SECRET_MODE. */
export async function surveySecrets(cluster: OpenCluster, running: readonly string[]): Promise<SecretSurvey> {
  const wanted = secretDigest(readSecret(cluster.directory));
  const states = await Promise.all(cluster.config.nodes.map(({ name }) => cluster.host(name).secrets()));
  const started = await Promise.all(running.map((name) => cluster.host(name).ask('secret')));
  return {
    isRetired: states.some((state) => state.retired.includes(wanted)),
    differs: states.some((state) => state.current !== wanted || state.accepted.length > 0),
    outdated: running.filter((_name, i) => started[i]!.digest !== wanted),
  };
}

/** Errors: CHANGE_REFUSED. */
export function requireRotatable({ config }: OpenCluster): void {
  if (config.fleet)
    throw new FalconError(
      'CHANGE_REFUSED',
      "the BMC passwords of a fleet's manager are sealed with its secret",
    );
}

/** Errors: HOST_UNREACHABLE, CHANGE_REFUSED, those of the daemons. It can be run again then. */
export async function spreadSecret(cluster: OpenCluster): Promise<void> {
  const secret = readSecret(cluster.directory);
  for (const step of secretSteps) {
    for (const { name } of cluster.config.nodes) await cluster.host(name).changeSecret(step, secret);
    await reloadPeers(cluster);
  }
}

/** Notifies the running daemons. */
export async function reloadPeers({ config, host }: OpenCluster): Promise<void> {
  for (const { name } of config.nodes)
    if ((await host(name).fate()).running) await host(name).ask('reload-peers');
}

/** A new member gets the directory's secret. `member`: one that runs. Errors: SECRET_WRONG. */
export async function requireCurrentSecret(cluster: OpenCluster, member: string): Promise<void> {
  const { current } = await cluster.host(member).secrets();
  if (current !== secretDigest(readSecret(cluster.directory)))
    throw new FalconError(
      'SECRET_WRONG',
      `${member} has another one than ${cluster.directory}; copy it from there`,
    );
}

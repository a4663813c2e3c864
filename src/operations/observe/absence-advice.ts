/**
 * Advice about members that are absent. How far this command got with each distinguishes a dead host from a
 * stopped daemon.
 */
import type { PeerStatus, StatusRow } from '../../api/admin/status.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import { hasMachines } from '../../hosts/open-cluster.js';
import { isDenial } from '../../hosts/ssh.js';
import { bounds } from '../../lib/bounds.js';
import { listed } from '../../lib/names.js';
import { falconCommand } from '../../lib/shell.js';
import { answered } from '../replicas.js';
import {
  type Advice,
  checkNetwork,
  combined,
  directoryOnHosts,
  run,
  runWith,
  type Sighting,
  watch,
} from './advice.js';

type Absence =
  /** Nothing answers ssh. */
  | 'silent'
  /** The host is up, and denies this machine's login. */
  | 'denied'
  /** The host has no part of the cluster: it was reinstalled, or the command that should have prepared it was interrupted. */
  | 'empty'
  | 'stopped'
  | 'hung'
  /** Its daemon answers this command. */
  | 'running';

const refusalActions: Readonly<Record<string, (node: string, detail: string) => string>> = {
  SETTINGS_DIFFER: (node, detail) => `Give falcon.json on ${node} the settings of the others (${detail})`,
  SECRET_WRONG: (node) => `Copy the file secret from another member's host to ${node}`,
  VERSION_MISMATCH: (node) => `Install the release of the other members on ${node}`,
};

function absenceOf(sighting: Sighting, row: StatusRow): Absence {
  if (!('error' in row)) return 'running';
  const { code, message } = row.error;
  if (code === 'DAEMON_UNREACHABLE') return 'stopped';
  if (code === 'NOT_INITIALISED') return 'empty';
  if (code !== 'HOST_UNREACHABLE' || !hasMachines(sighting)) return 'hung';
  return isDenial(message) ? 'denied' : 'silent';
}

function nodesThatAre(sighting: Sighting, nodes: readonly string[], absence: Absence): string[] {
  return sighting.rows
    .filter((row) => nodes.includes(row.node) && absenceOf(sighting, row) === absence)
    .map(({ node }) => node);
}

/** `nodes`: those that the other members do not reach. `serves`: the VM does, so its members can be changed. */
export function absenceAdvice(sighting: Sighting, nodes: readonly string[], serves: boolean): Advice | null {
  const those = (absence: Absence): string[] => nodesThatAre(sighting, nodes, absence);
  // One replica alone may not make a majority, so it must not be waited for.
  const noWait = nodes.length > 1 ? ['--no-wait'] : [];
  const start = (node: string): Advice => runWith(sighting, node, 'up', '--node', node, ...noWait);
  return (
    combined(
      silentAdvice(sighting, those('silent'), nodes, serves && nodes.length === 1),
      hungAdvice(those('hung')),
      ...those('denied').map((node) => ({
        action: `The host of ${node} is up, but denies ssh from here. ${start(node).action}`,
      })),
      exitAdvice(sighting, those('stopped')),
      ...those('stopped').map(start),
      ...those('empty').map((node) => emptyAdvice(sighting, node, serves)),
    ) ?? combined(...those('running').map((node) => disconnectedAdvice(sighting, node, serves)))
  );
}

/** `nodes` do not answer this command, and no member reports whether they run. */
export function ignoranceAdvice(sighting: Sighting, nodes: readonly string[]): Advice | null {
  const those = (absence: Absence): string[] => nodesThatAre(sighting, nodes, absence);
  const unasked = [...those('silent'), ...those('denied')].sort();
  const health = falconCommand('health', directoryOnHosts(sighting));
  const power =
    those('silent').length === 0
      ? ''
      : `If ${listed(those('silent'))} cannot be reached at all, check power and network. `;
  const stopped = those('stopped');
  return combined(
    hungAdvice(those('hung')),
    exitAdvice(sighting, stopped),
    unasked.length === 0 || stopped.length > 0
      ? null
      : { action: `${power}Repair ssh to ${listed(unasked)}, or run there: ${health}` },
    ...stopped.map((node) => run(sighting, 'up', '--node', node, '--no-wait')),
  );
}

/** The error that has ended a daemon; null: none has. Under systemd, `ended` is also the journal's last line after a stop. */
export function exitErrorOf(row: StatusRow): string | null {
  const ended = 'error' in row ? row.ended : null;
  return ended !== null && /\b[A-Z]+_[A-Z_]+\b|Error|ERROR|terminate called/.test(ended) ? ended : null;
}

/** A daemon that has ended with an error would do so again. */
function exitAdvice({ rows }: Sighting, nodes: readonly string[]): Advice | null {
  const failed = rows.filter((row) => nodes.includes(row.node) && exitErrorOf(row) !== null);
  return combined(
    ...failed.map((row) => ({ action: `Remove the cause of ${row.node}'s exit (${exitErrorOf(row)})` })),
  );
}

function hungAdvice(nodes: readonly string[]): Advice | null {
  if (nodes.length === 0) return null;
  return { action: `Check ${listed(nodes)} for a stopped falcond process, hung storage or overload` };
}

function emptyAdvice(sighting: Sighting, name: string, serves: boolean): Advice {
  if (!serves)
    return { action: `The host of ${name} has no data of this VM: replace ${name} once the VM runs` };
  return sighting.config.membership?.learner === name
    ? run(sighting, 'member add', '--node', name, '--host', nodeNamed(sighting.config, name).ssh ?? 'HOST')
    : run(sighting, 'member replace', '--node', name, '--start');
}

/** systemd starts a replica with its host. */
function silentAdvice(
  sighting: Sighting,
  nodes: readonly string[],
  absent: readonly string[],
  canReplace: boolean,
): Advice | null {
  const [node] = nodes;
  if (node === undefined) return null;
  const present = sighting.rows.map((row) => row.node).filter((name) => !absent.includes(name));
  const [it, its] = nodes.length === 1 ? ['it is', 'its'] : ['they are', 'their'];
  // If ssh does not reach a member that runs either, silence proves nothing about a host.
  const mayBeUp = nodesThatAre(sighting, present, 'silent').length > 0;
  const replace = falconCommand(
    'member replace',
    sighting.directory,
    '--node',
    node,
    '--host',
    'HOST',
    '--start',
  );
  return {
    action: [
      `Power ${listed(nodes)} on, or repair ${its} network`,
      ...(mayBeUp ? [`If ${it} up, which ssh from here cannot tell, run falcon health there`] : []),
      ...(canReplace ? [`If it is lost, replace it: ${replace}`] : []),
    ].join('. '),
  };
}

function disconnectedAdvice(sighting: Sighting, node: string, serves: boolean): Advice {
  const replicas = answered(sighting.rows);
  const isRefused = ({ name, state, refused }: PeerStatus): boolean =>
    name === node && state === 'down' && refused != null;
  const refusal = replicas.flatMap(({ peers }) => peers).find(isRefused)?.refused;
  const action = refusal && refusalActions[refusal.code]?.(node, refusal.detail);
  if (action != null && serves) return { action, ...run(sighting, 'restart', '--node', node) };
  // `falcon restart` needs a primary. The restart of a unit keeps its guest.
  if (action != null) return { action: `${action}, and restart its falcond` };
  const hasJustStarted = replicas.some((one) => one.node === node && one.uptimeMs < bounds.electionWaitMs);
  if (hasJustStarted) return watch(sighting);
  return checkNetwork(sighting, `Check the replication network and the firewall of ${node}`);
}

/** Bringing a new cluster's directory to its hosts: each gets the configuration, the secret, the media, and what is its own node's. */
import { spawn } from 'node:child_process';
import { existsSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { pipeline, type Readable } from 'node:stream';

import { usedBytes } from '../adapters/host-facts.js';
import { MediaCheck } from '../adapters/qemu/media.js';
import { bootDirectory, type ClusterPlace, mediaDirectory, nodePaths } from '../api/directory/cluster.js';
import type { NodeConfig } from '../api/config/config.js';
import { bounds } from '../lib/bounds.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { formats, includes, rangeText, version } from '../lib/formats.js';
import { mediaOf } from '../lib/hardware.js';
import type { Reading } from '../lib/step-status.js';
import { Channel } from './channel.js';
import type { HostSurvey } from './host-requests.js';
import { arriving } from './requests.js';
import { sessionWith } from './sessions.js';
import { startOn } from './ssh.js';

/** Errors: HOST_UNREACHABLE, VERSION_MISMATCH if Falcon there could not read what is made here. */
export async function surveyHost(ssh: string): Promise<HostSurvey> {
  const survey = await sessionWith(ssh).request('survey', {}, bounds.hostFactsMs);
  const { storage } = survey.formats;
  const written = formats.storage.newest;
  if (!includes(storage, written))
    throw new FalconError(
      'VERSION_MISMATCH',
      `${ssh} has ${survey.version}, which reads ${rangeText(storage)} of files; ${version} writes version ${written}`,
    );
  return survey;
}

/** The address that the host uses towards `to`; null: it has no route. Errors: HOST_UNREACHABLE. */
export function routeFrom(ssh: string, to: string): Promise<string | null> {
  return sessionWith(ssh).request('route', { to }, bounds.hostFactsMs);
}

/** Who has an address on the network of a host's bridge; null: nobody. Errors: HOST_UNREACHABLE, TAP_OPEN. */
export async function holderThere(
  ssh: string,
  place: { readonly bridge: string; readonly address: string },
): Promise<string | null> {
  return await sessionWith(ssh).request('holder', place, bounds.hostFactsMs);
}

interface Delivered {
  readonly node: NodeConfig;
  readonly ssh: string;
}

function targetsOf(nodes: readonly NodeConfig[]): Delivered[] {
  return nodes.flatMap((node) => (node.ssh === null ? [] : [{ node, ssh: node.ssh }]));
}

function tell(method: 'accept' | 'refuse', { config }: ClusterPlace, { ssh }: Delivered): Promise<unknown> {
  return sessionWith(ssh).request(method, { cluster: config.cluster }, bounds.hostFactsMs);
}

/** To the hosts of all `nodes`, or to none. No host takes it for a cluster yet. Errors: HOST_UNREACHABLE, CLUSTER_EXISTS, MEDIA_INVALID. */
export async function deliver(
  place: ClusterPlace,
  nodes: readonly NodeConfig[],
  report: (status: Reading) => void = () => undefined,
): Promise<void> {
  const targets = targetsOf(nodes);
  if (targets.length > 0)
    await new MediaCheck(mediaDirectory(place.directory)).verify(mediaOf(place.config.vm));
  const files = targets.flatMap(({ node }) => filesOf(place, node.name));
  const ofBytes = files.reduce((sum, file) => sum + usedBytes(join(place.directory, file)), 0);
  let bytes = 0;
  const count = (more: number): void =>
    report({ step: 'sending the VM to its hosts', bytes: Math.min((bytes += more), ofBytes), ofBytes });
  const sent = await Promise.allSettled(targets.map(({ node, ssh }) => sendPart(place, node, ssh, count)));
  const failed = sent.find((outcome) => outcome.status === 'rejected');
  if (failed === undefined) return;
  await Promise.allSettled(targets.map((target) => tell('refuse', place, target)));
  throw failed.reason;
}

/**
 * What was delivered counts from now on, and what is a node's own is removed here once its host has it. Errors: HOST_UNREACHABLE, and
 * where the part of the first host is that has not taken it; nothing is lost.
 */
export async function handOver(place: ClusterPlace, nodes: readonly NodeConfig[]): Promise<void> {
  let first: FalconError | null = null;
  for (const target of targetsOf(nodes)) {
    try {
      await tell('accept', place, target).catch(() => tell('accept', place, target));
    } catch (error) {
      const { name } = target.node;
      first ??= new FalconError(
        'HOST_UNREACHABLE',
        `${name} has not taken its part (${messageOf(error)}). It is still in ${nodePaths(place.directory, name).directory}, and on ${target.ssh} in ${arriving(place.config.cluster)}`,
        { cause: error },
      );
      continue;
    }
    rmSync(nodePaths(place.directory, target.node.name).directory, { recursive: true, force: true });
  }
  if (first !== null) throw first;
}

function filesOf({ directory, config }: ClusterPlace, node: string): string[] {
  const media = mediaOf(config.vm).map((digest) => join(mediaDirectory('.'), digest));
  if (existsSync(bootDirectory(directory))) media.push(bootDirectory('.'));
  return ['falcon.json', 'secret', node, ...media];
}

/** Images that wait in the node's directory go to its storage, if it has one. */
async function sendPart(
  place: ClusterPlace,
  node: NodeConfig,
  ssh: string,
  count: (bytes: number) => void,
): Promise<void> {
  const { directory, config } = place;
  const { disks } = nodePaths(directory, node.name);
  const isApart = node.storage !== undefined && existsSync(disks);
  const without = isApart ? ['--anchored', `--exclude=${node.name}/disks`] : [];
  await send(
    ssh,
    ['receive', config.cluster],
    [...without, '--directory', directory, ...filesOf(place, node.name)],
    count,
  );
  if (isApart)
    await send(ssh, ['receive-disks', config.cluster], ['--directory', disks, ...readdirSync(disks)], count);
}

/** Holes of files are not sent. */
async function send(
  ssh: string,
  command: readonly string[],
  files: readonly string[],
  count: (bytes: number) => void,
): Promise<void> {
  const tar = spawn('tar', ['--create', '--sparse', ...files], { stdio: ['ignore', 'pipe', 'ignore'] });
  const packed = new Promise<void>((resolve, reject) => {
    tar.once('error', reject);
    tar.once('close', (code) =>
      code === 0 ? resolve() : reject(new FalconError('HOST_UNREACHABLE', `tar ended with ${code}`)),
    );
  });
  // The remote error is more useful than tar's broken pipe.
  const outcomes = await Promise.allSettled([sendTo(ssh, command, tar.stdout, count), packed]);
  const failed = outcomes.find((outcome) => outcome.status === 'rejected');
  if (failed !== undefined) throw failed.reason;
}

/** Runs `falcon-host` there with `content` as its input. It must notice if that is cut short. Errors: HOST_UNREACHABLE, those of the host. */
export async function sendTo(
  ssh: string,
  command: readonly string[],
  content: Readable,
  count: (bytes: number) => void,
): Promise<void> {
  const channel = new Channel(ssh, startOn(ssh, ['falcon-host', ...command]));
  pipeline(content, channel.input, () => undefined);
  content.on('data', (chunk: Buffer) => count(chunk.length));
  channel.output.resume();
  const failure = await channel.ended;
  if (failure !== null) throw failure;
}

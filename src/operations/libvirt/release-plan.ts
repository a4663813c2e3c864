/** What `falcon unprotect` will define, and what prevents that. Nothing here changes anything. */
import { randomUUID } from 'node:crypto';
import { constants, existsSync, statSync } from 'node:fs';
import type { Stats } from 'node:fs';
import { dirname, join, resolve } from 'node:path';

import { bridgesHere } from '../../adapters/host/bridge.js';
import { childrenOf, DomainXml } from '../../adapters/libvirt/domain-xml.js';
import { readPlaceholder, standsFor } from '../../adapters/libvirt/placeholder.js';
import type { Placeholder } from '../../adapters/libvirt/placeholder.js';
import type { Libvirt } from '../../adapters/libvirt/virsh.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { cardsOf } from '../../api/config/vm-config.js';
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { devicesOf, isNic } from '../../lib/domain.js';
import type { Settings } from '../../lib/domain.js';
import { asFalconError } from '../../lib/errors.js';
import { repositoryRoot } from '../../lib/root.js';
import { falconCommand, quoted } from '../../lib/shell.js';
import { definitionOf, storedDefinition } from './definition.js';
import { machineOf } from './domain-machine.js';
import { byReboot } from '../create/findings.js';
import type { Obstacle } from '../create/findings.js';
import { replicaPlace } from './handover.js';
import type { Release } from './handover.js';
import { changedPart, reviewDigest, wasAdoptedHere } from './provenance.js';
import { machineDifferences, tryDomain } from './trial.js';

export interface ReleaseChoices {
  readonly reboot: boolean;
  readonly bridges: readonly string[];
  /** null: where the domain had its first disk on this host, else libvirt's default. */
  readonly images: string | null;
  /** The digest of a definition that the operator has reviewed. */
  readonly accept?: string | null;
}

export interface ReleasePlan {
  readonly release: Release;
  readonly obstacles: readonly Obstacle[];
  /** How the domain differs from the VM, or from what it was. */
  readonly warnings: readonly string[];
  /** The operator has to see the definition; an obstacle says why. */
  readonly needsReview: boolean;
}

const defaultImages = '/var/lib/libvirt/images';

export async function planRelease(
  libvirt: Libvirt,
  cluster: OpenCluster,
  node: NodeConfig,
  primary: ReplicaStatus,
  choices: ReleaseChoices,
): Promise<ReleasePlan> {
  const place = replicaPlace(cluster, node);
  const vm = qemuVmOf(place.config);
  const obstacles = await obstaclesInCluster(cluster, node, primary, choices);
  const uuid = vm.hardware?.uuid ?? randomUUID();
  const domain = await libvirt.find(uuid);
  const defined = domain && new DomainXml(await domain.xml('next'));
  // Any member can choose the UUID, and with it the placeholder of another VM.
  const found = defined && readPlaceholder(defined.toString());
  const isOurs =
    found !== null && (found.directory === cluster.directory || standsFor(defined!, place.config.cluster));
  const placeholder = isOurs ? found : null;
  const own = placeholder && defined;
  const name = (await domain?.info())?.name ?? vm.domain?.name ?? place.config.cluster.slice(0, -9);
  const isTaken = domain === null ? (await libvirt.names()).includes(name) : placeholder === null;
  if (isTaken)
    obstacles.push({
      what: `libvirt has another definition of ${name}`,
      remedy: 'remove it with virsh undefine',
    });
  if (domain !== null && (await domain.state()) !== 'off')
    obstacles.push({ what: `the domain ${name} is active`, remedy: 'end it with virsh destroy' });
  const bridges = choices.bridges.length > 0 ? choices.bridges : node.bridges;
  const nics = cardsOf(vm).length;
  const stored = storedDefinition(place);
  const knowsBridges = stored !== null && vm.domain?.added?.some(isNic) !== true;
  const lacksBridges = bridges.length !== nics && (bridges.length > 0 || !knowsBridges);
  if (lacksBridges)
    obstacles.push({ what: `the VM has ${nics} NICs`, remedy: 'name a bridge for each with --bridge' });
  const images = choices.images ?? imagesOf(placeholder, stored);
  const target = {
    ...{ name, uuid, images, own, original: placeholder?.kept ?? null, bridges: lacksBridges ? [] : bridges },
    switches: bridgesHere().flatMap((bridge) => (bridge.kind === 'openvswitch' ? [bridge.name] : [])),
  };
  const definition = definitionOf(place, node, stored, target);
  const { links, reshaped, restored } = definition;
  const xml = (choices.reboot ? restored : null) ?? definition.xml;
  const savedPath = join(images, `${place.config.cluster}-original.xml`);
  // A bridge replaces the NIC's own network and port settings.
  const isAltered = restored === null || reshaped || bridges.length > 0;
  const release: Release = {
    ...{
      step: 'releasing',
      uuid,
      xml,
      links,
      next: restored ?? xml,
      autostart: placeholder?.autostart ?? false,
    },
    ...(target.original !== null && isAltered && { original: { xml: target.original, path: savedPath } }),
  };
  obstacles.push(...linkObstacles(links, images));
  const configured = choices.bridges.length > 0 ? [] : node.bridges;
  const changed = changedPart({ stored, reshaped, placeholder, bridges: configured });
  // A random UUID differs in the next run.
  const digest = reviewDigest(uuid === vm.hardware?.uuid ? xml : xml.replace(uuid, ''));
  const needsReview = changed !== null && choices.accept !== digest;
  if (needsReview)
    obstacles.push({
      what: `the domain has other ${changed} than falcon protect recorded on this host`,
      remedy: `review the definition above, and pass --accept ${digest}`,
    });
  const warnings = warningsOf(release, xml === restored ? [] : definition.dropped, vm);
  const plan = { release, obstacles, warnings, needsReview };
  return obstacles.length > 0 ? plan : askLibvirt(libvirt, plan, place.config, { ...choices, images });
}

function linkObstacles(links: Release['links'], images: string): Obstacle[] {
  const status = (path: string): Stats | undefined => statSync(path, { throwIfNoEntry: false });
  // On an overlay, a file has another device number than its directory.
  const apart = links.find(({ from, to }) => status(dirname(from))?.dev !== status(dirname(to))?.dev);
  if (apart !== undefined)
    return [
      {
        what: `${dirname(apart.to)} is missing, or not on the file system of ${apart.from}`,
        remedy: "name a directory there that libvirt's QEMU may enter with --images",
      },
    ];
  // The trial start covers only `images`.
  const storage = links.map(({ to }) => dirname(to)).find((folder) => folder !== resolve(images));
  const closed =
    storage === undefined
      ? undefined
      : withParents(storage).find((one) => (status(one)!.mode & constants.S_IXOTH) === 0);
  if (closed === undefined) return [];
  return [{ what: `libvirt's QEMU may not enter ${closed}`, remedy: `chmod o+x ${quoted(closed)}` }];
}

function withParents(folder: string): string[] {
  return folder === dirname(folder) ? [folder] : [folder, ...withParents(dirname(folder))];
}

function warningsOf(
  { original, xml }: Release,
  dropped: readonly string[],
  { domain }: QemuVmConfig,
): string[] {
  const warnings: string[] = [];
  if (dropped.length > 0)
    warnings.push(`these settings of the domain concern the host, and are left out: ${dropped.join(', ')}`);
  if (xml.includes(`${repositoryRoot}/`))
    warnings.push(`the domain uses files in ${repositoryRoot}: copy them before you remove Falcon`);
  if (original !== undefined)
    warnings.push(
      `the domain's earlier definition may have other hardware or networks, so it is kept in ${original.path}`,
    );
  if (domain !== undefined && domain.definition === undefined)
    warnings.push('the domain gets other devices at other PCI addresses, so the guest may rename its NICs');
  return warnings;
}

/** Root makes files there, so only this host's own `falcon protect` decides. */
function imagesOf(placeholder: Placeholder | null, stored: string | null): string {
  if (placeholder === null || stored === null) return defaultImages;
  const images =
    placeholder.images ??
    (wasAdoptedHere(stored, placeholder) ? new DomainXml(stored).images : defaultImages);
  return existsSync(images) ? images : defaultImages;
}

async function askLibvirt(
  libvirt: Libvirt,
  plan: ReleasePlan,
  config: ClusterConfig,
  { reboot, images }: { readonly reboot: boolean; readonly images: string },
): Promise<ReleasePlan> {
  const { release } = plan;
  const vm = qemuVmOf(config);
  try {
    const differences = reboot ? [] : await machineDifferences(libvirt, release.xml, vm);
    const what = `libvirt's machine would differ from the running one in ${differences.join(', ')}`;
    if (differences.length > 0) return { ...plan, obstacles: [{ what, remedy: byReboot }] };
    if (release.next !== release.xml) await machineOf(libvirt, new DomainXml(release.next));
    const macs = await tryDomain(libvirt, release, config.cluster, images);
    return reboot ? plan : withoutVhost(plan, devicesOf(vm.domain!, macs).filter(isNic));
  } catch (error) {
    const what = `libvirt cannot start the domain (${asFalconError(error).detail})`;
    return {
      ...plan,
      obstacles: [{ what, remedy: 'give this host what it lacks, or correct --bridge or --images' }],
    };
  }
}

/** `nics`: they cannot reset a queue under libvirt. If Falcon has offered that, the guest may rely on it, and only QEMU's own back end has it. */
function withoutVhost(plan: ReleasePlan, nics: readonly Settings[]): ReleasePlan {
  const xml = new DomainXml(plan.release.xml);
  // Older machines never offer it.
  const isOffered = !/-([1-6]\.\d+|7\.[01])$/.test(xml.find('os', 'type')?.getAttribute('machine') ?? '');
  const macs = nics.filter((nic) => isOffered && nic['queue_reset'] !== false).map(({ mac }) => String(mac));
  for (const nic of macs.map((mac) => xml.nic(mac)!))
    (childrenOf(nic, 'driver')[0] ?? xml.append(nic, ['driver'])).setAttribute('name', 'qemu');
  return {
    ...plan,
    release: { ...plan.release, xml: xml.toString() },
    warnings: [
      ...plan.warnings,
      ...macs.map((mac) => `${mac} runs without vhost-net until the domain's next start`),
    ],
  };
}

async function obstaclesInCluster(
  cluster: OpenCluster,
  node: NodeConfig,
  primary: ReplicaStatus,
  { reboot }: ReleaseChoices,
): Promise<Obstacle[]> {
  const { directory, config } = cluster;
  const obstacles: Obstacle[] = [];
  if (!verdictOf(primary).serving)
    obstacles.push({ what: 'the VM does not run', remedy: falconCommand('up', directory) });
  if (config.output.whenUnprotected === 'hold')
    obstacles.push({
      what: 'output.whenUnprotected is hold',
      remedy: 'set it to serve, and run falcon reload',
    });
  await cluster
    .host(node.name)
    .destroy('check')
    .catch((error: unknown) => {
      obstacles.push({ what: 'the cluster cannot be removed', remedy: asFalconError(error).detail });
    });
  if (reboot) return obstacles;
  if (qemuVmOf(config).domain?.definition === undefined)
    obstacles.push({
      what: 'the VM did not come from a running domain, so libvirt cannot continue it',
      remedy: byReboot,
    });
  // The guest's sequence numbers may differ from those on the wire, and plain QEMU does not translate them.
  else if (qemuVmOf(config).backups !== 'passive' || (primary.counters['flows.flows'] ?? 0) > 0)
    obstacles.push({
      what: 'connections are translated for active backups, and could break',
      remedy:
        'set vm.backups to passive, run falcon reload, and wait until the older connections have ended; or use --reboot',
    });
  return obstacles;
}

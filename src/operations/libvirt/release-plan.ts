/** What `falcon unprotect` will define, and what prevents that. Nothing here changes anything. */
import { randomUUID } from 'node:crypto';
import { constants, existsSync, type Stats, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';

import { bridgesHere } from '../../adapters/host/bridge.js';
import { childrenOf, DomainXml } from '../../adapters/libvirt/domain-xml.js';
import { type Placeholder, readPlaceholder, standsFor } from '../../adapters/libvirt/placeholder.js';
import { type Original, originalOf } from '../../adapters/libvirt/placeholder-edits.js';
import type { Libvirt } from '../../adapters/libvirt/virsh.js';
import { resolveBackups } from '../../api/config/backups.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { devicesOf, isNic, type Settings } from '../../lib/domain.js';
import { asFalconError } from '../../lib/errors.js';
import { repositoryRoot } from '../../lib/root.js';
import { falconCommand, quoted } from '../../lib/shell.js';
import { definitionOf, storedDefinition } from './definition.js';
import { machineOf } from './domain-machine.js';
import { byReboot } from '../create/findings.js';
import type { Obstacle } from '../../lib/finding.js';
import type { Release } from '../../state/handover-schema.js';
import { replicaPlace } from './handover.js';
import { fitMachineType, type TypeChange } from './host-machine.js';
import { type Boot, bridgesOf, nicsOf, type PendingBoot, pendingBootOf } from './pending-shape.js';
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
  /** What its next boot has beyond the running VM. */
  readonly notes: readonly string[];
  /**
   * The definitions that the operator has to see: the first, and the next boot's if a change is pending. An
   * obstacle gives the reason.
   */
  readonly toReview: readonly string[];
}

const defaultImages = '/var/lib/libvirt/images';

/** What this host's libvirt has of the VM. */
interface Known {
  readonly name: string;
  readonly uuid: string;
  /** null: `falcon protect` ran on another host, or not at all. */
  readonly placeholder: Placeholder | null;
  readonly own: DomainXml | null;
  readonly original: Original | null;
  readonly autostart: boolean;
}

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
  const { placeholder, original, autostart, ...known } = await findDomain(libvirt, cluster, place, obstacles);
  const stored = storedDefinition(place);
  const images = choices.images ?? imagesOf(placeholder, stored);
  const pending = pendingBootOf({ place, node }, primary);
  // The domain runs as the first, and boots as the last.
  const boots =
    pending === null ? [{ place, node }] : choices.reboot ? [pending] : [{ place, node }, pending];
  const bridges = chooseBridges(boots, choices.bridges, stored !== null, obstacles);
  const target = {
    ...{ ...known, images, original: original?.xml ?? null, newDisks: pending?.newDisks ?? [] },
    switches: bridgesHere().flatMap((bridge) => (bridge.kind === 'openvswitch' ? [bridge.name] : [])),
  };
  const definitions = boots.map((boot, index) =>
    definitionOf(boot.place, boot.node, stored, { ...target, bridges: bridges[index] ?? [] }),
  );
  const { links, blanks, restored, dropped, xml: rebuilt } = definitions.at(-1)!;
  const next = await onThisHost(libvirt, restored ?? rebuilt);
  const { xml, change } = choices.reboot ? next : await onThisHost(libvirt, definitions[0]!.xml);
  if (!choices.reboot && change !== null && vm.domain?.definition !== undefined)
    obstacles.push({
      what: `libvirt's QEMU lacks the running guest's machine type ${change.from}`,
      remedy: byReboot,
    });
  const reshaped = definitions.some((definition) => definition.reshaped);
  const edits = original?.edits ?? [];
  // A bridge replaces the NIC's own network and port settings.
  const isAltered = restored === null || reshaped || bridges.flat().length > 0 || edits.length > 0;
  const savedPath = join(images, `${place.config.cluster}-original.xml`);
  const release: Release = {
    ...{ step: 'releasing', uuid: known.uuid, xml, links, next: next.xml, autostart },
    ...(blanks.length > 0 && { blanks }),
    ...(original !== null && isAltered && { original: { xml: original.xml, path: savedPath } }),
  };
  obstacles.push(...linkObstacles(links, images));
  const configured = choices.bridges.length > 0 ? [] : node.bridges;
  const reviewed = boots.length > 1 ? [xml, next.xml] : [xml];
  const changed = changedPart({ stored, reshaped, placeholder, bridges: configured });
  const reason =
    changed === null ? null : `the domain has other ${changed} than falcon protect recorded on this host`;
  const why =
    reason ?? (pending?.namesPaths === true ? "a pending disk is one of this host's files or devices" : null);
  // A random UUID differs in the next run.
  const text = reviewed.join('');
  const digest = reviewDigest(known.uuid === vm.hardware?.uuid ? text : text.replaceAll(known.uuid, ''));
  const needsReview = why !== null && choices.accept !== digest;
  if (needsReview)
    obstacles.push({ what: why, remedy: `review the definition above, and pass --accept ${digest}` });
  const warnings = warningsOf(release, choices.reboot && restored !== null ? [] : dropped, vm);
  const notes = notesOf(pending, edits, restored === null ? savedPath : null, next.change);
  const plan = { release, obstacles, warnings, notes, toReview: needsReview ? reviewed : [] };
  if (obstacles.length > 0) return plan;
  return askLibvirt(libvirt, plan, place.config, { ...choices, images, triesNext: boots.length > 1 });
}

async function findDomain(
  libvirt: Libvirt,
  cluster: OpenCluster,
  { config }: ClusterPlace,
  obstacles: Obstacle[],
): Promise<Known> {
  const vm = qemuVmOf(config);
  const uuid = vm.hardware?.uuid ?? randomUUID();
  const domain = await libvirt.find(uuid);
  const defined = domain && new DomainXml(await domain.xml('next'));
  // Any member can choose the UUID, and with it the placeholder of another VM.
  const found = defined && readPlaceholder(defined.toString());
  const isOurs =
    found !== null && (found.directory === cluster.directory || standsFor(defined!, config.cluster));
  const placeholder = isOurs ? found : null;
  const own = placeholder && defined;
  const info = await domain?.info();
  const name = info?.name ?? vm.domain?.name ?? config.cluster.slice(0, -9);
  const isTaken = domain === null ? (await libvirt.names()).includes(name) : placeholder === null;
  if (isTaken)
    obstacles.push({
      what: `libvirt has another definition of ${name}`,
      remedy: 'remove it with virsh undefine',
    });
  if (domain !== null && (await domain.state()) !== 'off')
    obstacles.push({ what: `the domain ${name} is active`, remedy: 'end it with virsh destroy' });
  const original = own === null || placeholder?.kept == null ? null : originalOf(own, placeholder.kept);
  const autostart = placeholder?.autostart === true || info?.autostart === true;
  return { name, uuid, placeholder, own, original, autostart };
}

/** For each boot; none: those of the stored domain. */
function chooseBridges(
  boots: readonly Boot[],
  given: readonly string[],
  isStored: boolean,
  obstacles: Obstacle[],
): (readonly string[])[] {
  const bridges = bridgesOf(boots, given);
  const knowsBridges = ({ place }: Boot): boolean =>
    isStored && qemuVmOf(place.config).domain?.added?.some(isNic) !== true;
  if (bridges !== null && (bridges.flat().length > 0 || boots.every(knowsBridges))) return bridges;
  obstacles.push({
    what: `the VM has ${nicsOf(boots).length} NICs`,
    remedy: 'name a bridge for each with --bridge',
  });
  return [];
}

async function onThisHost(
  libvirt: Libvirt,
  text: string,
): Promise<{ readonly xml: string; readonly change: TypeChange | null }> {
  const xml = new DomainXml(text);
  const change = await fitMachineType(libvirt, xml);
  return { xml: xml.toString(), change };
}

/** `savedOnly`: the file with the edited definition, if the domain cannot have that. */
function notesOf(
  pending: PendingBoot | null,
  edits: readonly string[],
  savedOnly: string | null,
  type: TypeChange | null,
): string[] {
  const where = savedOnly === null ? "for the domain's next boot" : `only in ${savedOnly}`;
  return [
    ...(pending === null ? [] : [`pending for the domain's next boot: ${pending.changes.join(', ')}`]),
    ...(edits.length === 0 ? [] : [`edited with virsh, and kept ${where}: ${edits.join(', ')}`]),
    ...(type === null
      ? []
      : [`changed: machine type ${type.from} becomes ${type.to}, which libvirt's QEMU has`]),
  ];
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
  {
    reboot,
    images,
    triesNext,
  }: { readonly reboot: boolean; readonly images: string; readonly triesNext: boolean },
): Promise<ReleasePlan> {
  const { release } = plan;
  const vm = qemuVmOf(config);
  try {
    const differences = reboot ? [] : await machineDifferences(libvirt, release.xml, vm);
    const what = `libvirt's machine would differ from the running one in ${differences.join(', ')}`;
    if (differences.length > 0) return { ...plan, obstacles: [{ what, remedy: byReboot }] };
    const { next = release.xml } = release;
    if (triesNext) await tryDomain(libvirt, { ...release, xml: next }, config.cluster, images);
    else if (next !== release.xml) await machineOf(libvirt, new DomainXml(next));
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
  else if (resolveBackups(config).translatesConnections || (primary.counters['flows.flows'] ?? 0) > 0)
    obstacles.push({
      what: 'connections are translated for active backups, and could break',
      remedy:
        'set vm.backups to passive, run falcon reload, and wait until the older connections have ended; or use --reboot',
    });
  return obstacles;
}

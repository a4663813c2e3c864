/** What `falcon unprotect` will define, and what prevents that. Nothing here changes anything. */
import { randomUUID } from 'node:crypto';
import { existsSync, statSync } from 'node:fs';
import { dirname } from 'node:path';

import { DomainXml } from '../../adapters/libvirt/domain-xml.js';
import { readPlaceholder, standsFor } from '../../adapters/libvirt/placeholder.js';
import type { Placeholder } from '../../adapters/libvirt/placeholder.js';
import type { Libvirt } from '../../adapters/libvirt/virsh.js';
import type { NodeConfig } from '../../api/config.js';
import { verdictOf } from '../../api/protection.js';
import type { ReplicaStatus } from '../../api/status.js';
import { cardsOf } from '../../api/vm-config.js';
import { qemuVmOf } from '../../api/vm-shape.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { byReboot } from '../../import/libvirt-command-line.js';
import type { Obstacle } from '../../import/libvirt-command-line.js';
import { asFalconError } from '../../lib/errors.js';
import { falconCommand } from '../../lib/shell.js';
import { definitionOf, storedDefinition } from './definition.js';
import { replicaPlace } from './handover.js';
import type { Release } from './handover.js';
import { changedPart, reviewDigest, wasAdoptedHere } from './provenance.js';

export interface ReleaseWishes {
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
  /** What was left out of the stored domain. */
  readonly dropped: readonly string[];
  /** The operator has to see the definition; an obstacle says why. */
  readonly needsReview: boolean;
}

const defaultImages = '/var/lib/libvirt/images';

export async function planRelease(
  libvirt: Libvirt,
  cluster: OpenCluster,
  node: NodeConfig,
  primary: ReplicaStatus,
  wishes: ReleaseWishes,
): Promise<ReleasePlan> {
  const place = replicaPlace(cluster, node);
  const vm = qemuVmOf(place.config);
  const obstacles = await obstaclesInCluster(cluster, node, primary, wishes);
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
  const bridges = wishes.bridges.length > 0 ? wishes.bridges : node.bridges;
  const nics = cardsOf(vm).length;
  const lacksBridges = bridges.length !== nics && (bridges.length > 0 || vm.domain === undefined);
  if (lacksBridges)
    obstacles.push({ what: `the VM has ${nics} NICs`, remedy: 'name a bridge for each with --bridge' });
  const stored = storedDefinition(place);
  const images = wishes.images ?? imagesOf(placeholder, stored);
  const { xml, links, dropped } = definitionOf(place, node, stored, {
    name,
    uuid,
    images,
    own,
    bridges: lacksBridges ? [] : bridges,
  });
  const device = (path: string): number | undefined => statSync(path, { throwIfNoEntry: false })?.dev;
  // On an overlay, a file has another device number than its directory.
  const apart = links.find(({ from }) => device(dirname(from)) !== device(images));
  if (apart !== undefined)
    obstacles.push({
      what: `${images} is missing, or not on the file system of ${apart.from}`,
      remedy: "name a directory there that libvirt's QEMU may enter with --images",
    });
  const configured = wishes.bridges.length > 0 ? [] : node.bridges;
  const changed = changedPart({ stored, placeholder, bridges: configured });
  // A random UUID differs in the next run.
  const digest = reviewDigest(uuid === vm.hardware?.uuid ? xml : xml.replace(uuid, ''));
  const needsReview = changed !== null && wishes.accept !== digest;
  if (needsReview)
    obstacles.push({
      what: `the domain has other ${changed} than falcon protect recorded on this host`,
      remedy: `review the definition above, and pass --accept ${digest}`,
    });
  else obstacles.push(...(await obstaclesInLibvirt(libvirt, xml)));
  return {
    release: { step: 'releasing', uuid, xml, links, autostart: placeholder?.autostart ?? false },
    obstacles,
    dropped,
    needsReview,
  };
}

/** Root makes files there, so only this host's own `falcon protect` decides. */
function imagesOf(placeholder: Placeholder | null, stored: string | null): string {
  if (placeholder === null || stored === null) return defaultImages;
  const images =
    placeholder.images ??
    (wasAdoptedHere(stored, placeholder) ? new DomainXml(stored).images : defaultImages);
  return existsSync(images) ? images : defaultImages;
}

function obstaclesInLibvirt(libvirt: Libvirt, xml: string): Promise<Obstacle[]> {
  return libvirt.commandLine(new DomainXml(xml).withoutNetworks().toString()).then(
    () => [],
    (error: unknown) => [
      { what: asFalconError(error).detail, remedy: 'install what the domain needs on this host' },
    ],
  );
}

async function obstaclesInCluster(
  cluster: OpenCluster,
  node: NodeConfig,
  primary: ReplicaStatus,
  { reboot }: ReleaseWishes,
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
  if (qemuVmOf(config).domain === undefined)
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

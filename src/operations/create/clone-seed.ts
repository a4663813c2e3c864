/**
 * The cloud-init seed of a clone. That of its original configures only NICs with the original's MAC addresses, and cloud-init
 * sets up the network only once for each instance id.
 */
import { statSync } from 'node:fs';
import { join } from 'node:path';

import { type BackupPart, partsOf } from '../../api/archive/manifest.js';
import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import {
  type CloudInit,
  networkConfig,
  packSeed,
  seedFiles,
  type SeedTarget,
} from '../../import/cloud-init-seed.js';
import type { ImportContext } from '../../import/context.js';
import { digestOf } from '../../import/digest.js';
import type { ImageFile } from '../../import/qemu-image.js';
import { refuse } from '../../import/refusal.js';
import { isSeed, readSeed, type SeedFiles, settingsOf } from '../../import/seed-reader.js';
import { bounds } from '../../lib/bounds.js';
import { isTpm, mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { isInNetwork } from '../../lib/typed-values.js';
import type { RestoreSource } from '../archive/restore-source.js';
import type { CloneParams } from './clone.js';
import { hostnameOf, isGatewayOf, networkOf, reservationText } from './cloud-init.js';

export interface Clone extends CloneParams {
  readonly directory: string;
  readonly cluster: string;
  readonly vm: QemuVmConfig;
}

export interface Reseeded {
  /** By the suffix of a part of the backup: what the clone gets in its place. */
  readonly images: ReadonlyMap<string, ImageFile>;
  /** With the digest of a new seed in its CD-ROM drive. */
  readonly vm: QemuVmConfig;
  /** For the operator. */
  readonly notes: readonly string[];
}

interface Rewritten {
  readonly files: Readonly<Record<string, string | Buffer>>;
  readonly notes: readonly string[];
}

/** Looks at every small disk and CD-ROM image. Errors: USAGE, IMAGE_UNUSABLE, BACKUP_INVALID, INTERRUPTED. */
export async function reseed(clone: Clone, source: RestoreSource, context: ImportContext): Promise<Reseeded> {
  const original = source.manifest.vm;
  const [images, notes] = [new Map<string, ImageFile>(), [] as string[]];
  let { vm } = clone;
  let hasSeed = false;
  for (const part of partsOf(original)) {
    const path = await fetchIfSmall(part, source, context);
    if (path === null) continue;
    if (part.role === 'disk')
      images.set(part.suffix, { path, label: vm.disks[part.index]!.name, format: 'raw' });
    if (!isSeed(path)) continue;
    const saved = await readSeed(path, context);
    if (saved === null) {
      notes.push(
        "its cloud-init seed is the original's, since it is no ISO image with only cloud-init's files; set up the network through falcon console",
      );
      continue;
    }
    const settings = settingsOf(saved);
    const rewritten = settings === null ? foreignSeed(clone, original, saved) : ownSeed(clone, settings);
    const image = await packSeed({ ...saved, ...rewritten.files }, context);
    if (part.role === 'disk' && statSync(image.path).size > statSync(path).size)
      refuse(`the clone's cloud-init seed does not fit the disk ${vm.disks[part.index]!.name}`);
    if ('digest' in part) vm = withImage(vm, part.digest, await digestOf(image, 'sha256', context.progress));
    images.set(part.suffix, image);
    notes.push(
      'to cloud-init it is a new instance: it gets new SSH host keys, and the user data is applied again',
    );
    notes.push(...rewritten.notes);
    hasSeed = true;
  }
  if (!hasSeed && hasRouting(clone))
    throw new FalconError('USAGE', '--gateway and --dns need a VM with a cloud-init seed');
  return { images, vm, notes };
}

/** null: it cannot be a seed. */
async function fetchIfSmall(
  part: BackupPart,
  source: RestoreSource,
  { scratch }: ImportContext,
): Promise<string | null> {
  const { vm, files } = source.manifest;
  const newPath = (): string => join(scratch.folder(), 'image');
  if (part.role === 'cdrom') {
    const { bytes } = files.find(({ suffix }) => suffix === part.suffix)!;
    return bytes > bounds.seedMaxBytes ? null : source.locate(part, newPath());
  }
  if (part.role !== 'disk') return null;
  const disk = vm.disks[part.index]!;
  const bytes = disk.sizeMiB * mebibyte;
  if (isTpm(disk) || bytes > bounds.seedMaxBytes) return null;
  const path = newPath();
  await source.writeDisk(part.index, { path, bytes });
  return path;
}

function withImage(vm: QemuVmConfig, former: string, image: string): QemuVmConfig {
  const cdroms = vm.hardware!.cdroms.map((drive) => (drive.image === former ? { ...drive, image } : drive));
  return { ...vm, hardware: { ...vm.hardware!, cdroms } };
}

function hasRouting({ gateway, dns }: Clone): boolean {
  return gateway !== null || dns.length > 0;
}

function targetOf({ cluster, vm }: Clone): SeedTarget {
  return { instanceId: cluster, mac: vm.mac, address: vm.address, prefix: vm.prefix };
}

/** The original's gateway stays if the clone can reach it. Errors: USAGE. */
function ownSeed(clone: Clone, saved: CloudInit): Rewritten {
  const { vm, gateway, dns } = clone;
  const filesWith = (network: CloudInit['network']): Rewritten['files'] =>
    seedFiles({ ...saved, hostname: hostnameOf(clone.directory), network }, targetOf(clone));
  const { network } = saved;
  if (network.kind === 'dhcp')
    return {
      files: filesWith(networkOf({ address: vm, dhcp: true, gateway, dns })),
      notes: [reservationText(vm)],
    };
  const kept = network.gateway !== null && isGatewayOf(network.gateway, vm) ? network.gateway : null;
  const wishes = {
    address: vm,
    dhcp: false,
    gateway: gateway ?? kept,
    dns: dns.length > 0 ? dns : network.dns,
  };
  const isLost = network.gateway !== null && wishes.gateway === null;
  return {
    files: filesWith(networkOf(wishes)),
    notes: isLost
      ? [
          `it has no gateway, since ${network.gateway} does not fit its address; clone it with --gateway for one`,
        ]
      : [],
  };
}

/**
 * Of Proxmox VE or cloud-localds, for example. Its text is kept, with the clone's addresses in place of the original's. That
 * does not suffice for a static address in another network, which gets a network-config of Falcon's. Errors: USAGE.
 */
function foreignSeed(clone: Clone, original: QemuVmConfig, saved: SeedFiles): Rewritten {
  const { vm, gateway, dns } = clone;
  const address = new RegExp(`(?<![\\d.])${RegExp.escape(original.address)}(?![\\d.])`, 'g');
  const readdressed = (text: string): string =>
    cardsOf(original)
      .reduce(
        (before, { mac }, index) => before.replaceAll(new RegExp(mac, 'gi'), cardsOf(vm)[index]!.mac),
        text,
      )
      .replaceAll(address, vm.address);
  const metaData = { 'meta-data': withInstanceId(readdressed(String(saved['meta-data'])), clone.cluster) };
  const network = saved['network-config']?.toString() ?? '';
  const isStatic = network.search(address) >= 0;
  const isMoved = vm.prefix !== original.prefix || !isInNetwork(vm.address, original);
  if (!hasRouting(clone) && !(isStatic && isMoved))
    return {
      files: { ...metaData, ...(network !== '' && { 'network-config': readdressed(network) }) },
      notes: isStatic ? [] : [`its seed does not name its address; if it uses DHCP, ${reservationText(vm)}`],
    };
  const own = networkOf({ address: vm, dhcp: false, gateway, dns });
  return {
    files: { ...metaData, 'network-config': networkConfig(own, targetOf(clone)) },
    notes: ['its seed configures only the first NIC, with what --address, --gateway and --dns give'],
  };
}

/** The meta data is YAML, in lines or in braces. */
function withInstanceId(metaData: string, id: string): string {
  const given = /((?:^|[{,])\s*["']?instance-id["']?\s*:[ \t]*)("[^"]*"|'[^']*'|[^,}\n]*)/m;
  if (given.test(metaData)) return metaData.replace(given, `$1"${id}"`);
  if (metaData.trimStart().startsWith('{')) return metaData.replace('{', `{"instance-id": "${id}", `);
  return `${metaData}\ninstance-id: "${id}"\n`;
}

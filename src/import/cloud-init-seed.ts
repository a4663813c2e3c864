/**
 * The seed of cloud-init's NoCloud data source: a small file system labelled `cidata`.
 * It becomes a disk of the VM, so it is replicated and backed up like the others, and no metadata service is needed.
 */
import { statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../lib/bounds.js';
import { mebibyte } from '../lib/disks.js';
import type { ImportContext } from './context.js';
import type { ImageFile } from './qemu-image.js';
import { refuse } from './refusal.js';
import { runTool } from './tools.js';

export interface CloudInit {
  readonly hostname: string;
  /** For the image's default user. */
  readonly sshKeys: readonly string[];
  readonly userData: Buffer | null;
  readonly network:
    | { readonly kind: 'dhcp' }
    | { readonly kind: 'static'; readonly gateway: string | null; readonly dns: readonly string[] };
}

export interface SeedTarget {
  /** cloud-init runs its first-boot steps once for each id. */
  readonly instanceId: string;
  readonly mac: string;
  readonly address: string;
  readonly prefix: number;
}

export const seedMiB = bounds.seedMaxBytes / mebibyte;

export const seedVolumeId = 'cidata';

/** JSON is YAML, and needs no care with quoting. */
export function seedFiles(settings: CloudInit, target: SeedTarget): Record<string, string | Buffer> {
  const metaData = {
    'instance-id': target.instanceId,
    'local-hostname': settings.hostname,
    'public-keys': settings.sshKeys,
  };
  return {
    'meta-data': JSON.stringify(metaData, null, 2),
    'network-config': networkConfig(settings.network, target),
    'user-data': settings.userData ?? '#cloud-config\n{}\n',
  };
}

export function networkConfig(network: CloudInit['network'], target: SeedTarget): string {
  const nic = { match: { macaddress: target.mac }, 'set-name': 'eth0', ...addressing(network, target) };
  return JSON.stringify({ version: 2, ethernets: { eth0: nic } }, null, 2);
}

/** Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function packSeed(
  files: Readonly<Record<string, string | Buffer>>,
  { scratch, progress }: ImportContext,
): Promise<ImageFile> {
  const [folder, path] = [scratch.folder(), join(scratch.folder(), 'seed.iso')];
  for (const [name, content] of Object.entries(files))
    writeFileSync(join(folder, name), content, { mode: 0o600 });
  const args = [
    '-quiet',
    '-volid',
    seedVolumeId,
    '-joliet',
    '-rock',
    '-input-charset',
    'utf-8',
    '-o',
    path,
    folder,
  ];
  const label = 'the cloud-init seed';
  const { code, complaint } = await runTool(
    { program: 'genisoimage', args, status: () => `making ${label}` },
    progress,
  );
  if (code !== 0) refuse(`${label} cannot be made: ${complaint}`);
  if (statSync(path).size > seedMiB * mebibyte) refuse(`${label} is larger than ${seedMiB} MiB`);
  return { path, label, format: 'raw' };
}

function addressing(network: CloudInit['network'], { address, prefix }: SeedTarget): object {
  // By default systemd identifies itself by a DUID, which a reservation for the MAC address may not match.
  if (network.kind === 'dhcp') return { dhcp4: true, 'dhcp-identifier': 'mac' };
  return {
    addresses: [`${address}/${prefix}`],
    ...(network.gateway !== null && { routes: [{ to: '0.0.0.0/0', via: network.gateway }] }),
    ...(network.dns.length > 0 && { nameservers: { addresses: network.dns } }),
  };
}

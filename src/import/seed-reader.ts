/** Reads a NoCloud seed. A guest can write to its seed, so nothing in it is trusted. */
import { readFileSync } from 'node:fs';

import * as z from 'zod';

import { bounds } from '../lib/bounds.js';
import { type CloudInit, seedVolumeId } from './cloud-init-seed.js';
import type { ImportContext } from './context.js';
import { refuse } from './refusal.js';
import { streamTool } from './tools.js';

const seedNames = ['meta-data', 'network-config', 'user-data', 'vendor-data'];

/** Of the label in ISO 9660, and in FAT12 or FAT16. */
const labelOffsets = [16 * 2048 + 40, 43];

export type SeedFiles = Readonly<Record<string, Buffer>>;

/** Reads all of the image, which must be small. */
export function isSeed(path: string): boolean {
  const image = readFileSync(path);
  const labelAt = (offset: number): string =>
    image.toString('latin1', offset, offset + seedVolumeId.length + 1);
  return labelOffsets.some((offset) => labelAt(offset).toLowerCase() === `${seedVolumeId} `);
}

/** null: it is no ISO image with only cloud-init's files. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function readSeed(path: string, context: ImportContext): Promise<SeedFiles | null> {
  const names = (await isoinfo(path, ['-f'], context))?.toString().match(/(?<=^\/).+/gm);
  if (names?.includes('meta-data') !== true || !names.every((name) => seedNames.includes(name))) return null;
  const files: Record<string, Buffer> = {};
  for (const name of new Set(names)) {
    const content = await isoinfo(path, ['-x', `/${name}`], context);
    if (content === null) return null;
    files[name] = content;
  }
  return files;
}

/** null: it has failed. */
async function isoinfo(
  path: string,
  args: readonly string[],
  { progress }: ImportContext,
): Promise<Buffer | null> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  const call = {
    program: 'isoinfo',
    args: ['-R', '-i', path, ...args],
    memoryBytes: bounds.tarMemoryBytes,
    status: () => 'reading the cloud-init seed',
  } as const;
  const { code } = await streamTool(call, progress, (chunk) => {
    bytes += chunk.length;
    if (bytes > bounds.seedMaxBytes)
      refuse('the cloud-init seed is damaged: its content is larger than itself');
    chunks.push(chunk);
  });
  return code === 0 ? Buffer.concat(chunks) : null;
}

const metaDataSchema = z.strictObject({
  'instance-id': z.string(),
  'local-hostname': z.string(),
  'public-keys': z.array(z.string()),
});

const nicSchema = z.strictObject({
  match: z.strictObject({ macaddress: z.string() }),
  'set-name': z.literal('eth0'),
  dhcp4: z.literal(true).optional(),
  'dhcp-identifier': z.literal('mac').optional(),
  addresses: z.tuple([z.string()]).optional(),
  routes: z.tuple([z.strictObject({ to: z.literal('0.0.0.0/0'), via: z.string() })]).optional(),
  nameservers: z.strictObject({ addresses: z.array(z.string()) }).optional(),
});

const networkSchema = z.object({ ethernets: z.strictObject({ eth0: nicSchema }) });

/** The inverse of `seedFiles`; null: another program has made the seed. */
export function settingsOf(files: SeedFiles): CloudInit | null {
  const metaData = parsed(metaDataSchema, files['meta-data']);
  const nic = parsed(networkSchema, files['network-config'])?.ethernets.eth0;
  if (metaData === undefined || nic === undefined) return null;
  return {
    hostname: metaData['local-hostname'],
    sshKeys: metaData['public-keys'],
    userData: files['user-data'] ?? null,
    network:
      nic.dhcp4 === true
        ? { kind: 'dhcp' }
        : { kind: 'static', gateway: nic.routes?.[0].via ?? null, dns: nic.nameservers?.addresses ?? [] },
  };
}

function parsed<T>(schema: z.ZodType<T>, json: Buffer | undefined): T | undefined {
  try {
    return schema.parse(JSON.parse(String(json)));
  } catch {
    return undefined;
  }
}

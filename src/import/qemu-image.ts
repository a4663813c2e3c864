/** Reads disk images with qemu-img. The format is always given, so qemu-img never guesses it. */
import { statSync } from 'node:fs';
import { readFile, rm, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

import * as z from 'zod';

import { bounds } from '../lib/bounds.js';
import type { ImageFormat } from '../lib/file-kinds.js';
import { forceFile } from '../lib/forced-file.js';
import { says } from '../lib/processes.js';
import type { Reading } from '../lib/step-status.js';
import type { Extent } from './partitions.js';
import type { Progress } from '../lib/progress.js';
import { refuse } from './refusal.js';
import { runTool, streamTool, type ToolResult } from './tools.js';
import type { NamedFile } from './unpack.js';

export interface ImageFile extends NamedFile {
  readonly format: ImageFormat;
  /** Its backing file once that has been checked, so that QEMU opens it with the same format. */
  readonly backing?: ImageFile;
}

export interface ImageInfo {
  /** Of the disk, as a guest sees it. */
  readonly bytes: number;
  /** null: the image stands alone. */
  readonly backing: { readonly path: string; readonly format: string | null } | null;
  /** The files that hold the disk's data, in order: the image itself, its VMDK extents, or its qcow2 data file. */
  readonly extents: readonly { readonly path: string; readonly bytes: number }[];
  readonly snapshots: number;
}

const infoSchema = z.object({
  'virtual-size': z.number(),
  encrypted: z.boolean().optional(),
  'backing-filename': z.string().optional(),
  'full-backing-filename': z.string().optional(),
  'backing-filename-format': z.string().optional(),
  snapshots: z.array(z.unknown()).default([]),
  'format-specific': z
    .object({
      data: z.object({
        'data-file': z.string().optional(),
        extents: z.array(z.object({ filename: z.string(), 'virtual-size': z.number() })).default([]),
      }),
    })
    .optional(),
});

const mapSchema = z.object({
  start: z.number(),
  length: z.number(),
  depth: z.number(),
  data: z.boolean(),
  offset: z.number().optional(),
});

/** Exit codes of `qemu-img check` that mean no damage: none found, only leaked clusters, no check for this format. */
const undamaged = [0, 3, 63];

/** Does not open the backing file. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function imageInfo(image: ImageFile, progress: Progress): Promise<ImageInfo> {
  const args = ['info', '--output=json', nameOf(image)];
  const result = await runTool(
    {
      program: 'qemu-img',
      args,
      memoryBytes: bounds.imageInfoMemoryBytes,
      status: () => `reading ${image.label}`,
    },
    progress,
  );
  if (result.code !== 0) refuse(`${image.label} cannot be read as ${image.format}: ${reasonOf(result)}`);
  const info = infoSchema.parse(JSON.parse(result.output));
  if (info.encrypted === true) refuse(`${image.label} is encrypted; decrypt it with qemu-img convert first`);
  const backing = info['full-backing-filename'] ?? info['backing-filename'];
  const data = info['format-specific']?.data;
  const extents = (data?.extents ?? []).map((one) => ({ path: one.filename, bytes: one['virtual-size'] }));
  const whole = { path: data?.['data-file'] ?? image.path, bytes: info['virtual-size'] };
  return {
    bytes: info['virtual-size'],
    backing:
      backing === undefined ? null : { path: backing, format: info['backing-filename-format'] ?? null },
    extents: extents.length > 0 ? extents : [whole],
    snapshots: info.snapshots.length,
  };
}

/**
 * The size of an image that a VM may be using, and the files of its backing chain. It follows every name, so the image must
 * be a hypervisor's own. null: it cannot be read.
 */
export function peekImage(
  path: string,
  format: ImageFormat,
): { readonly bytes: number; readonly companions: string[] } | null {
  const text = says(
    'qemu-img',
    'info',
    '--force-share',
    '--backing-chain',
    '--output=json',
    '-f',
    format,
    path,
  );
  if (text === null) return null;
  const chain = z.array(infoSchema).parse(JSON.parse(text));
  const companions = chain.flatMap((layer) => layer['full-backing-filename'] ?? []);
  return { bytes: chain[0]!['virtual-size'], companions };
}

/** Every other file that reading the image would open. */
export function namedFiles(image: ImageFile, { backing, extents }: ImageInfo): string[] {
  const parts = extents.map(({ path }) => path).filter((path) => path !== image.path);
  return backing === null ? parts : [backing.path, ...parts];
}

/** Checks the image's metadata. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function checkMetadata(image: ImageFile, progress: Progress): Promise<void> {
  const args = ['check', '-q', nameOf(image)];
  const status = (): string => `checking ${image.label}`;
  const result = await streamTool({ program: 'qemu-img', args, status }, progress, () => undefined);
  if (!undamaged.includes(result.code ?? -1))
    refuse(`${image.label} is damaged or incomplete: ${reasonOf(result)}`);
}

/**
 * QEMU reads zeros past the end of a file, and `qemu-img check` overlooks a cut in most formats.
 * Errors: IMAGE_UNUSABLE, INTERRUPTED.
 */
export async function checkLength(
  image: ImageFile,
  { extents }: ImageInfo,
  progress: Progress,
): Promise<void> {
  let diskEnd = 0;
  const files = extents.map(({ path, bytes }) => ({ path, diskEnd: (diskEnd += bytes), needed: 0 }));
  let unfinished = '';
  const consume = (chunk: Buffer): void => {
    const text = unfinished + chunk.toString('latin1');
    unfinished = text.slice(text.lastIndexOf('}') + 1);
    for (const [entry] of text.matchAll(/\{[^}]*\}/g)) {
      const { start, length, depth, data, offset } = mapSchema.parse(JSON.parse(entry));
      const file = files.find((one) => start < one.diskEnd);
      if (file !== undefined && depth === 0 && data && offset !== undefined)
        file.needed = Math.max(file.needed, offset + length);
    }
  };
  const args = ['map', '--output=json', nameOf(image)];
  const status = (): string => `checking ${image.label}`;
  const result = await streamTool({ program: 'qemu-img', args, status }, progress, consume);
  if (result.code !== 0) refuse(`${image.label} is damaged or incomplete: ${reasonOf(result)}`);
  for (const { path, needed } of files) {
    const file = statSync(path);
    const label = path === image.path ? image.label : path;
    if (file.isFile() && file.size < needed)
      refuse(`${label} is incomplete: it has ${file.size} bytes, and the disk has data up to byte ${needed}`);
  }
}

/** A part of the disk, by way of a file in `folder`. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function readExtent(
  image: ImageFile,
  { offset, bytes }: Extent,
  folder: string,
  progress: Progress,
): Promise<Buffer> {
  const part = join(folder, 'extent');
  const source = `json:${JSON.stringify({ driver: 'raw', offset, size: bytes, file: nodeOf(image) })}`;
  const args = ['convert', '-O', 'raw', source, part];
  const result = await runTool(
    { program: 'qemu-img', args, status: () => `reading ${image.label}` },
    progress,
  );
  if (result.code !== 0) refuse(`${image.label} is damaged or incomplete: ${reasonOf(result)}`);
  const content = await readFile(part);
  await rm(part);
  return content;
}

/** Writes the disk to a sparse raw file of `target.bytes`, and syncs it. `salvage`: what cannot be read is zeros. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function convertImage(
  image: ImageFile,
  target: { readonly path: string; readonly bytes: number },
  progress: Progress,
  { salvage = false } = {},
): Promise<void> {
  let percent = 0;
  // qemu-img would create it readable by all, and keeps the mode of a file that exists.
  await writeFile(target.path, '', { mode: 0o600 });
  const args = [
    'convert',
    ...(salvage ? ['--salvage'] : []),
    '-p',
    '-t',
    'writeback',
    '-O',
    'raw',
    nameOf(image),
    target.path,
  ];
  const status = (): Reading => ({
    step: `copying ${image.label}`,
    bytes: Math.floor((target.bytes * percent) / 100),
    ofBytes: target.bytes,
  });
  const result = await streamTool({ program: 'qemu-img', args, status }, progress, (chunk) => {
    percent = Number(/\(([\d.]+)\/100%\)\s*$/.exec(chunk.toString('latin1'))?.[1] ?? percent);
  });
  if (result.code !== 0) refuse(`copying ${image.label}: ${reasonOf(result)}`);
  await truncate(target.path, target.bytes);
  await progress.during(`syncing the copy of ${image.label}`, forceFile(target.path));
}

function nodeOf({ path, format, backing }: ImageFile): object {
  const file = { driver: statSync(path).isBlockDevice() ? 'host_device' : 'file', filename: path };
  // By default QEMU derives the size of some VHDs from their geometry, which drops the last sectors.
  const size = format === 'vpc' && { force_size_calc: 'current_size' };
  return {
    driver: format,
    file,
    ...size,
    ...(backing !== undefined && { backing: nodeOf(backing) }),
  };
}

/** The image with its backing files, as an argument of qemu-img or qemu-nbd. */
export function nameOf(image: ImageFile): string {
  return `json:${JSON.stringify(nodeOf(image))}`;
}

function reasonOf({ complaint }: ToolResult): string {
  const reason = complaint.replace(/^qemu-img: (Could not open 'json:.*\}': )?/, '');
  return /Failed to get .*lock/.test(reason) ? 'a running VM uses it; shut that VM down first' : reason;
}

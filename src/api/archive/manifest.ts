/**
 * The manifest of a backup: the VM's description, and the size and SHA-256 of each file.
 *
 * It names files by their suffix after the first image's path, so a backup may be moved or renamed as a
 * whole. It holds neither the cluster's secret nor any path or program of a host.
 */
import { createHash } from 'node:crypto';

import * as z from 'zod';

import { isTpm } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { mediaOf } from '../../lib/hardware.js';
import { type ClusterConfig, parseConfig } from '../config/config.js';
import type { QemuVmConfig } from '../config/vm-config.js';

export const manifestSuffix = '.manifest.json';
export const imageFormats = ['qcow2', 'raw'] as const;
export type ImageFormat = (typeof imageFormats)[number];

const kind = 'falcon-backup';
/**
 * Releases that know only the first would take an overlay for a full image, those that know two a trimmed
 * image for a point, and those that know three would restore other hardware.
 */
const versions = { whole: 1, overlay: 2, trimmed: 3, machine: 4 } as const;

/** A point of a repository is named by its time. */
export const pointName = /^\d{8}T\d{6}Z\.qcow2$/;
export const historySuffix = '.history.json';

/** `file-system`: the guest agent had frozen them. `stopped`: the VM was off. */
export const consistencies = ['crash', 'file-system', 'stopped'] as const;
export type Consistency = (typeof consistencies)[number];

export interface BackupDescription {
  readonly cluster: string;
  /** The replica that was read, and when (ISO 8601). */
  readonly node: string;
  readonly createdAt: string;
  readonly nodes: number;
  readonly durability: ClusterConfig['durability'];
  readonly output: ClusterConfig['output'];
  readonly vm: QemuVmConfig;
  /** The command line that the kernel's own manifest gives; null: none. */
  readonly kernelAppend: string | null;
  /** Absent: `crash`. */
  readonly consistency?: Consistency;
  /** Why it is only crash-consistent despite a guest agent. */
  readonly crashReason?: string;
}

export interface FileDigest {
  readonly bytes: number;
  readonly sha256: string;
}

export interface ManifestFile extends FileDigest {
  readonly suffix: string;
  /** Of a disk that is an overlay: the point, in the same directory, whose file of the same suffix is its backing file. */
  readonly parent?: string;
  /** Of an expired point: ranges of the file that may be holes, and count as zeros. A chain needs the point `hiddenBy` above it. */
  readonly trimmed?: {
    readonly hiddenBy: string;
    readonly ranges: readonly { readonly start: number; readonly length: number }[];
  };
  /** Such points that were merged into this image. */
  readonly replaces?: readonly string[];
}

/** How a point's time relates to that of its repository (src/operations/archive/retention.ts). */
export interface Timing {
  /** Since the point that was the newest when it was made. */
  readonly gapMs: number;
  /** That gap is negative or unusually long. */
  readonly jump: boolean;
  /** The sum of all jumps so far. */
  readonly aheadMs: number;
}

export interface BackupManifest extends BackupDescription {
  readonly format: ImageFormat;
  readonly files: readonly ManifestFile[];
  /** The SHA-256 of the point's disk history, which only the next incremental backup needs. */
  readonly history?: string;
  /** Of a point: its repository's id. Earlier releases record neither of these. */
  readonly repository?: string;
  readonly timing?: Timing;
}

export type BackupPart = { readonly suffix: string } & (
  | { readonly role: 'disk'; readonly index: number }
  | { readonly role: 'cdrom' | 'uefi-code' | 'definition'; readonly digest: string }
  | { readonly role: 'kernel' | 'initrd' | 'uefi-vars' }
);

/** The files of a backup of this VM, the disks first. */
export function partsOf(vm: QemuVmConfig): BackupPart[] {
  const boot = { kernel: ['kernel', 'initrd'], uefi: ['uefi-vars'], bios: [] } as const;
  const cdroms = mediaOf(vm).filter((digest) => vm.hardware?.cdroms.some(({ image }) => image === digest));
  return [
    ...vm.disks.map(
      (_disk, index) => ({ role: 'disk', index, suffix: index === 0 ? '' : `.${index}` }) as const,
    ),
    ...boot[vm.firmware].map((role) => ({ role, suffix: `.${role}` })),
    ...cdroms.map((digest, index) => ({ role: 'cdrom', digest, suffix: `.cdrom${index}` }) as const),
    ...medium('uefi-code', vm.hardware?.uefiCode),
    ...medium('definition', vm.domain?.definition),
  ];
}

function medium(role: 'uefi-code' | 'definition', digest: string | undefined): BackupPart[] {
  return digest === undefined ? [] : [{ role, digest, suffix: `.${role}` }];
}

/** Without what belongs to a host. The backup has the present UEFI variables in place of the initial ones. */
export function portableVm(vm: QemuVmConfig): QemuVmConfig {
  const hardware = vm.hardware && { hardware: { ...vm.hardware, uefiVariables: null } };
  const domain = vm.domain && { domain: { ...vm.domain, origin: undefined } };
  // Earlier releases refuse this field, and a restored VM has none of those images.
  const names = vm.removedDisks && { removedDisks: undefined };
  return { ...vm, qemu: null, kernel: null, initrd: null, ...names, ...hardware, ...domain };
}

const descriptionSchema = z.object({
  cluster: z.string(),
  node: z.string(),
  createdAt: z.iso.datetime(),
  nodes: z.int().positive(),
  durability: z.unknown(),
  output: z.unknown(),
  vm: z.unknown(),
  kernelAppend: z.string().nullable(),
  consistency: z.enum(consistencies).exactOptional(),
  crashReason: z.string().exactOptional(),
});

const rangeSchema = z.object({ start: z.int().nonnegative(), length: z.int().positive() });

const contentsSchema = z.object({
  format: z.enum(imageFormats),
  files: z.array(
    z.object({
      suffix: z.string(),
      bytes: z.int().nonnegative(),
      sha256: z.hash('sha256'),
      parent: z.string().regex(pointName).exactOptional(),
      trimmed: z.object({ hiddenBy: z.string(), ranges: z.array(rangeSchema) }).exactOptional(),
      replaces: z.array(z.string()).exactOptional(),
    }),
  ),
  history: z.hash('sha256').exactOptional(),
  repository: z.string().exactOptional(),
  timing: z.object({ gapMs: z.int(), jump: z.boolean(), aheadMs: z.int() }).exactOptional(),
});

const envelopeSchema = z.looseObject({ kind: z.literal(kind), version: z.int(), sha256: z.hash('sha256') });

function versionOf({ vm, files }: BackupManifest): number {
  if ((vm.domain ?? vm.hardware?.uefiCode ?? vm.disks.find(isTpm)) !== undefined) return versions.machine;
  const has = (key: keyof ManifestFile): boolean => files.some((file) => file[key] !== undefined);
  return has('trimmed') ? versions.trimmed : has('parent') ? versions.overlay : versions.whole;
}

export function formatManifest(manifest: BackupManifest): string {
  const body = { kind, version: versionOf(manifest), ...manifest };
  return `${JSON.stringify({ ...body, sha256: digestOf(body) }, null, 2)}\n`;
}

/** `path`: for messages. Errors: BACKUP_INVALID. */
export function parseManifest(text: string, path: string): BackupManifest {
  try {
    const value: unknown = JSON.parse(text);
    const { version, sha256 } = checked(envelopeSchema, value);
    if (version < versions.whole || version > versions.machine)
      throw new Error(`its version is ${version}; use a newer Falcon`);
    if (digestOf({ ...(value as object), sha256: undefined }) !== sha256)
      throw new Error('its checksum does not match');
    const manifest = { ...checkDescription(value), ...checked(contentsSchema, value) };
    const suffixes = (list: readonly { suffix: string }[]): string =>
      list.map(({ suffix }) => suffix).join('/');
    if (manifest.files.length === 0 || suffixes(manifest.files) !== suffixes(partsOf(manifest.vm)))
      throw new Error("its files are not those of the VM's description");
    return manifest;
  } catch (error) {
    throw new FalconError('BACKUP_INVALID', `${path}: ${messageOf(error)}`, { cause: error });
  }
}

/** Throws what is wrong. */
export function checkDescription(value: unknown): BackupDescription {
  const described = checked(descriptionSchema, value);
  const nodes = [1, 2, 3].map((n) => ({ name: `h${n}`, address: `127.0.0.${n}` }));
  const { cluster, durability, output, vm } = parseConfig({
    version: 1,
    cluster: described.cluster,
    durability: described.durability,
    output: described.output,
    vm: described.vm,
    nodes,
  });
  if (vm.kind !== 'qemu') throw new Error('it describes no VM');
  return { ...described, cluster, durability, output, vm: portableVm(vm) };
}

function checked<T>(schema: z.ZodType<T>, value: unknown): T {
  const result = schema.safeParse(value);
  if (result.success) return result.data;
  const { path, message } = result.error.issues[0]!;
  throw new Error(`${path.join('.')}: ${message}`);
}

function digestOf(body: object): string {
  return createHash('sha256').update(JSON.stringify(body)).digest('hex');
}

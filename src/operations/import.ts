/** Creating a cluster for an existing VM, from disk images or a libvirt domain. */
import { mkdirSync, readFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';

import { convertImage, describeImage } from '../adapters/disk-image.js';
import type { ImageFacts } from '../adapters/disk-image.js';
import { diskPlaces } from '../api/cluster.js';
import { mebibyte } from '../lib/disks.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { Interrupt } from '../lib/interrupt.js';
import { monotonicMs } from '../lib/time.js';
import { describeCluster, makeCluster } from './create.js';
import type { ClusterSpec } from './create.js';
import { parseDomain } from './libvirt.js';
import type { Domain } from './libvirt.js';
import type { Output } from './output.js';

const tellEveryMs = 2000;

export interface ImportParams {
  /** Exactly one of these: the path of a disk image, or of a libvirt domain's XML. */
  readonly image: string | null;
  readonly libvirt: string | null;
  readonly cluster: ClusterSpec;
  /** These override the domain; null: its value, or a default. */
  readonly memoryMiB: number | null;
  readonly cpus: number | null;
  readonly firmware: string | null;
  readonly mac: string | null;
  /** Further fields of the configuration's `vm` section. */
  readonly vm: object;
}

interface Guest {
  readonly images: readonly { readonly path: string; readonly facts: ImageFacts }[];
  readonly domain: Domain | null;
}

/** Leaves the images unchanged. Errors: USAGE, IMAGE_UNUSABLE, INTERRUPTED, those of makeCluster. */
export async function importVm(directory: string, params: ImportParams, output: Output): Promise<void> {
  const guest = await findGuest(params);
  const config = await describeCluster(params.cluster, describeVm(params, guest), output);
  const interrupt = new Interrupt();
  try {
    const fill = async (real: string): Promise<void> => {
      const disks = diskPlaces({ directory: real, config }, config.nodes[0]!);
      for (const [i, { path, facts }] of guest.images.entries()) {
        const { path: target, bytes } = disks[i]!;
        interrupt.check();
        mkdirSync(dirname(target), { recursive: true, mode: 0o700 });
        await convertImage(path, facts, target, bytes, telling(path, output, interrupt));
        interrupt.check();
      }
    };
    await makeCluster(directory, config, params.cluster, output, fill, guest.domain?.cpuModel);
  } finally {
    interrupt.dispose();
  }
  for (const what of guest.domain?.left ?? []) output.out(`not taken over: ${what}`);
}

/** Errors: USAGE, IMAGE_UNUSABLE. */
async function findGuest({ image, libvirt: file }: ImportParams): Promise<Guest> {
  if ((image === null) === (file === null))
    throw new FalconError('USAGE', 'either IMAGE or --libvirt FILE is needed (falcon import --help)');
  const domain = file === null ? null : parseDomain(readDomain(file));
  const paths = domain?.images ?? [resolve(image ?? '')];
  const images = await Promise.all(paths.map(async (path) => ({ path, facts: await describeImage(path) })));
  return { images, domain };
}

function readDomain(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    throw new FalconError('USAGE', messageOf(error), { cause: error });
  }
}

function describeVm(params: ImportParams, { images, domain }: Guest): object {
  const [first = null, ...others] = domain?.macs ?? [];
  const mac = params.mac ?? first;
  const sizes = images.map(({ facts }) => Math.ceil(facts.bytes / mebibyte));
  return {
    kind: 'qemu',
    firmware: params.firmware ?? (domain?.uefi === true ? 'uefi' : 'bios'),
    onPoweroff: 'stop',
    ...params.vm,
    memoryMiB: params.memoryMiB ?? domain?.memoryMiB ?? 1024,
    cpus: params.cpus ?? domain?.cpus ?? 1,
    disks: sizes.map((sizeMiB, index) => ({ name: `disk${index}`, sizeMiB })),
    // Its network is its own affair.
    moreAddresses: null,
    ...(mac === null ? {} : { mac }),
    moreCards: others.map((other, index) => ({ mac: other, tap: `vm${index + 1}` })),
    ...(domain?.mtu == null ? {} : { mtu: domain.mtu }),
  };
}

/** What takes long is seen to go on. */
function telling(path: string, { say }: Output, interrupt: Interrupt): (percent: number) => boolean {
  let next = monotonicMs() + tellEveryMs;
  return (percent) => {
    if (interrupt.signal !== null) return false;
    if (monotonicMs() < next) return true;
    next += tellEveryMs;
    say(`copying ${path}: ${Math.floor(percent)} %`);
    return true;
  };
}

import { mkdirSync, readFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';

import { convertImage, describeImage } from '../../adapters/disk-image.js';
import type { ImageFacts } from '../../adapters/disk-image.js';
import { diskPlaces } from '../../api/cluster.js';
import { readinesses } from '../../api/vm-config.js';
import { mebibyte } from '../../lib/disks.js';
import { exitCodes, FalconError, messageOf } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { monotonicMs } from '../../lib/time.js';
import { parseDomain } from '../../operations/libvirt.js';
import type { Domain } from '../../operations/libvirt.js';
import type { Command, Options, Output } from '../command.js';
import { findMachines } from '../machines.js';
import {
  addressOf,
  clusterOptions,
  describe,
  describeMachine,
  machineOptions,
  makeCluster,
} from '../new-cluster.js';
import { parseMemory } from '../size.js';

const tellEveryMs = 2000;

interface Guest {
  readonly images: readonly { readonly path: string; readonly facts: ImageFacts }[];
  readonly domain: Domain | null;
}

export const importImage: Command = {
  name: 'import',
  summary: 'make a cluster directory for a VM that exists, from the image of its disk',
  about:
    'Makes DIR for an installed system: IMAGE (qcow2, vmdk, vdi, raw) becomes the disk of the first node, and the VM boots\n' +
    'from that. The other nodes get their copies while it serves. IMAGE stays what it is: end the VM that uses it first.\n' +
    'With --libvirt the disks, memory, vCPUs, CPU model and network cards are those of the domain.\n' +
    'The VM has virtio disks and network cards; its system needs drivers for both, as all Linux systems have.',
  operand: 'IMAGE',
  options: {
    libvirt: { type: 'string', value: 'FILE', help: 'a domain as virsh dumpxml writes it, instead of IMAGE' },
    ...clusterOptions,
    memory: { type: 'string', value: 'SIZE', help: "the VM's memory [1G, or the domain's]" },
    cpus: { type: 'string', value: 'N', help: "the VM's processors [1, or the domain's]" },
    firmware: {
      type: 'string',
      choices: ['bios', 'uefi'],
      help: "what starts its boot loader [bios, or the domain's]",
    },
    address: {
      type: 'string',
      value: 'ADDRESS/BITS',
      help: 'the address that the VM gives itself [10.77.1.10/24; with --host there is none]',
    },
    mac: { type: 'string', value: 'MAC', help: "of its network card [one of Falcon's, or the domain's]" },
    port: {
      type: 'string',
      value: 'PORT',
      fallback: '22',
      help: 'the TCP port of what it serves, for status',
    },
    ready: {
      type: 'string',
      choices: readinesses,
      fallback: 'started',
      help: "when it counts as started: when it says 'ready' at its port falcon.ready, when its guest agent answers, when PORT answers, or at once",
    },
    ...machineOptions,
  },
  async run(directory, options, output) {
    const guest = await findGuest(options);
    addressOf(options);
    const found = await findMachines(options, output);
    const config = describe(options, found, () => describeVm(options, guest));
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
      await makeCluster(directory, config, options, output, fill, guest.domain?.cpuModel);
    } finally {
      interrupt.dispose();
    }
    for (const what of guest.domain?.left ?? []) output.out(`not taken over: ${what}`);
    return exitCodes.ok;
  },
};

/** Errors: USAGE, IMAGE_UNUSABLE. */
async function findGuest(options: Options): Promise<Guest> {
  const [image, file] = [options.value('IMAGE'), options.value('libvirt')];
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

function describeVm(options: Options, { images, domain }: Guest): object {
  const memory = options.value('memory');
  const [first = null, ...others] = domain?.macs ?? [];
  const mac = options.value('mac') ?? first;
  const sizes = images.map(({ facts }) => Math.ceil(facts.bytes / mebibyte));
  return {
    kind: 'qemu',
    firmware: options.value('firmware') ?? (domain?.uefi === true ? 'uefi' : 'bios'),
    ready: options.value('ready'),
    onPoweroff: 'stop',
    ...describeMachine(options),
    memoryMiB: memory === null ? (domain?.memoryMiB ?? 1024) : parseMemory(memory),
    cpus: Number(options.value('cpus') ?? domain?.cpus ?? 1),
    disks: sizes.map((sizeMiB, index) => ({ name: `disk${index}`, sizeMiB })),
    ...addressOf(options),
    port: Number(options.value('port')),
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

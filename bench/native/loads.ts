/** The loads of bench-native, and the programs that make them. */
import { join } from 'node:path';

import { outputOf } from '../../test/chaos/programs.js';
import { repositoryRoot } from '../../src/lib/root.js';

/** As protocol.h has them. */
const works = [
  'none',
  'words',
  'pages',
  'hot-pages',
  'frames',
  'disk',
  'disk-flush',
  'serve',
  'spin',
] as const;
const [uploadPort, downloadPort] = [9, 19];

/** Rates are those offered, per second. With `serve`, `echoes` counts clients, and the rate gives the service time. */
export interface Load {
  readonly unit: 'byte' | 'echo' | 'page';
  readonly echoes?: number;
  readonly work?: readonly [kind: (typeof works)[number], rate: number];
  readonly port?: number;
}

export const loads = {
  output: { unit: 'byte', work: ['frames', 19_500] },
  download: { unit: 'byte', port: downloadPort },
  upload: { unit: 'byte', port: uploadPort },
  'echo-50k': { unit: 'echo', echoes: 50_000 },
  'echo-200k': { unit: 'echo', echoes: 200_000 },
  'serve-1': { unit: 'echo', echoes: 1, work: ['serve', 100_000] },
  'serve-16': { unit: 'echo', echoes: 16, work: ['serve', 100_000] },
  'serve-128': { unit: 'echo', echoes: 128, work: ['serve', 100_000] },
  'spin-100': { unit: 'echo', echoes: 100, work: ['spin', 100] },
  words: { unit: 'page', work: ['words', 400_000] },
  'words-echo': { unit: 'page', work: ['words', 400_000], echoes: 20_000 },
  pages: { unit: 'page', work: ['pages', 400_000] },
  'pages-32m': { unit: 'page', work: ['hot-pages', 400_000] },
  disk: { unit: 'page', work: ['disk', 50_000] },
  'disk-flush': { unit: 'page', work: ['disk-flush', 50_000] },
} as const satisfies Record<string, Load>;
export type LoadName = keyof typeof loads;

export interface Programs {
  readonly kernel: string;
  readonly client: string;
}

export interface Achieved {
  /** In the load's unit. */
  readonly count: number;
  /** Of an echo. */
  readonly medianMs: number;
}

export async function buildPrograms(folder: string): Promise<Programs> {
  const source = (name: string): string => join(repositoryRoot, 'bench/native', name);
  const [kernel, client] = [join(folder, 'kernel'), join(folder, 'client')];
  await outputOf([
    'cc',
    ...['-m32', '-O2', '-flto', '-ffreestanding', '-nostdlib', '-static', '-fno-pie'],
    ...['-fno-strict-aliasing', '-fno-stack-protector', '-mgeneral-regs-only'],
    // The emulator translates code again when its page is written, so data gets pages of its own.
    '-Wl,-n,--section-start=.init=0x100000,-Tdata=0x110000,--build-id=none',
    ...['-o', kernel, ...['start.S', 'guest.c', 'network.c', '../../cluster/selftest/virtio.c'].map(source)],
  ]);
  await outputOf(['cc', '-O2', '-o', client, source('client.c')]);
  return { kernel, client };
}

async function receivedBytes(netns: string): Promise<number> {
  const text = await outputOf(['ip', '-n', netns, '-json', '-stats', 'link']);
  const links = JSON.parse(text) as { stats64: { rx: { bytes: number } } }[];
  return links.reduce((sum, { stats64 }) => sum + stats64.rx.bytes, 0);
}

export async function runLoad(client: string, netns: string, load: Load, seconds: number): Promise<Achieved> {
  const { unit, echoes = 1000, work: [work, rate] = ['none', 0], port = 0 } = load;
  const words = [seconds, echoes, works.indexOf(work), rate, port].map(String);
  const before = await receivedBytes(netns);
  const text = await outputOf(['ip', 'netns', 'exec', netns, client, ...words]);
  const did = JSON.parse(text) as Record<'echoes' | 'operations' | 'bytes' | 'medianMs', number>;
  const byte = work === 'frames' ? (await receivedBytes(netns)) - before : did.bytes;
  const counts = { byte, echo: did.echoes, page: did.operations };
  return { count: counts[unit], medianMs: did.medianMs };
}

/** Builds a service's guest, or finds it in the cache. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { outputOf } from '../../test/chaos/programs.js';
import { repositoryRoot } from '../../src/lib/root.js';
import type { Service } from './catalog.js';
import { limits } from './constants.js';

export type Image =
  | { readonly kind: 'installed'; readonly path: string; readonly port: number }
  | {
      /** A `bare` kernel reports no readiness. */
      readonly kind: 'initrd' | 'bare';
      readonly kernel: string;
      readonly initrd: string;
      readonly append: string;
      readonly diskMiB: number | null;
    };

const pageBytes = { 'index.html': 1000, large: 1_000_000 };
const diskMiB = 256;

export function build(script: string, ...args: string[]): Promise<string> {
  return outputOf([join(repositoryRoot, script), ...args], limits.buildMs);
}

async function buildInitrd({ name, image }: Service, ...args: string[]): Promise<Image> {
  const folder = await build('cluster/guest/build', '--service', name, ...args);
  const { append } = JSON.parse(readFileSync(join(folder, 'manifest.json'), 'utf8')) as { append: string };
  return {
    kind: 'initrd',
    kernel: join(folder, 'vmlinux'),
    initrd: join(folder, 'initrd'),
    append,
    diskMiB: image === 'disk' ? diskMiB : null,
  };
}

async function buildWebServer(service: Service): Promise<Image> {
  const files = mkdtempSync(join(tmpdir(), 'falcon-pages-'));
  try {
    const pages = join(files, 'srv/www');
    mkdirSync(pages, { recursive: true });
    for (const [name, bytes] of Object.entries(pageBytes))
      writeFileSync(join(pages, name), 'x'.repeat(bytes));
    return await buildInitrd(service, '--files', files);
  } finally {
    rmSync(files, { recursive: true });
  }
}

export async function buildImage(service: Service): Promise<Image> {
  switch (service.image) {
    case 'ram':
      return await buildInitrd(service);
    case 'disk':
      return await buildInitrd(service, '--disk');
    case 'web':
      return await buildWebServer(service);
    case 'debian':
      return {
        kind: 'installed',
        path: await build('cluster/image/build', '--service', service.name),
        port: service.port,
      };
  }
}

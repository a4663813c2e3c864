/** The files of an OVF package: those in the descriptor's own folder, checked against its manifest. */
import { existsSync, readdirSync, realpathSync, statSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import type { ImportContext } from './context.js';
import { digestOf } from './digest.js';
import { decodeText, readSmallFile } from './document.js';
import { refuse } from './refusal.js';
import type { NamedFile } from './unpack.js';

export class OvfPackage {
  private readonly descriptor: NamedFile;
  private readonly folder: string;

  constructor(descriptor: NamedFile) {
    this.descriptor = descriptor;
    this.folder = realpathSync(dirname(descriptor.path));
  }

  /** The file that a reference names. Errors: IMAGE_UNUSABLE, also for a URL or a path outside the folder. */
  file(reference: string): NamedFile {
    const { label } = this.descriptor;
    const outside = `${label} refers to ${reference}, which is outside its package`;
    if (/^(\/|[a-z][a-z0-9+.-]*:\/)/i.test(reference) || reference.split('/').includes('..')) refuse(outside);
    // An archive has been unpacked without its folders. References are URLs, but not every tool encodes them.
    const names = [reference, urlDecoded(reference)].flatMap((name) => [name, basename(name)]);
    const found = names.map((name) => join(this.folder, name)).find((path) => existsSync(path));
    if (found === undefined) refuse(`${label} refers to ${reference}, which is missing`);
    const path = realpathSync(found);
    if (!path.startsWith(join(this.folder, '/')) || !statSync(path).isFile()) refuse(outside);
    return { path, label: `${basename(found)} of ${label}` };
  }

  /** Errors: IMAGE_UNUSABLE, INTERRUPTED. */
  async verify(referenced: readonly NamedFile[], { progress, differences }: ImportContext): Promise<void> {
    const manifest = this.companion('mf');
    if (manifest === null) return;
    const text = readSmallFile(manifest.path) ?? refuse(`${manifest.label} is too large for a manifest`);
    const verified = new Set<string>();
    for (const line of decodeText(text).split(/[\r\n]+/)) {
      if (line.trim() === '') continue;
      const [, algorithm, name, expected] =
        /^\s*(SHA1|SHA2?-?256|SHA2?-?512) ?\((.{1,1024})\) ?= ?([0-9a-f]+)\s*$/i.exec(line) ?? [];
      if (algorithm === undefined || name === undefined || expected === undefined)
        refuse(`${manifest.label} has a line that is not a checksum: ${line.slice(0, 80)}`);
      const file = this.file(name);
      if (verified.has(file.path)) continue;
      const digest = await digestOf(file, algorithm.replace(/2?-/, '').toLowerCase(), progress);
      if (digest !== expected.toLowerCase())
        refuse(`${file.label} is damaged: its ${algorithm} checksum differs from the manifest's`);
      verified.add(file.path);
    }
    for (const { path, label } of referenced)
      if (!verified.has(path)) differences.warning(`the manifest has no checksum of ${label}`);
    if (this.companion('cert') !== null) differences.warning("the package's signature was not verified");
  }

  /** The manifest and the certificate have the descriptor's base name. */
  private companion(extension: string): NamedFile | null {
    const wanted = basename(this.descriptor.path)
      .replace(/(\.ovf)?$/i, `.${extension}`)
      .toLowerCase();
    const name = readdirSync(this.folder).find((one) => one.toLowerCase() === wanted);
    return name === undefined ? null : this.file(name);
  }
}

function urlDecoded(reference: string): string {
  try {
    return decodeURIComponent(reference);
  } catch {
    return reference;
  }
}

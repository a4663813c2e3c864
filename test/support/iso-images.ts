/** Small ISO images for tests. */
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

export interface TestIso {
  readonly path: string;
  /** Of its first MiB. */
  readonly md5: string;
  readonly sha256: string;
}

/** With `bootSector`, a BIOS runs that code. */
export function writeIso(directory: string, name: string, bootSector?: Buffer): TestIso {
  const [content, path] = [join(directory, `${name}.files`), join(directory, name)];
  mkdirSync(content);
  writeFileSync(join(content, 'data'), randomBytes(2 ** 20));
  if (bootSector !== undefined) writeFileSync(join(content, 'boot'), Buffer.concat([bootSector], 2048));
  const boot = bootSector === undefined ? [] : ['-b', 'boot', '-no-emul-boot', '-boot-load-size', '4'];
  execFileSync('genisoimage', ['-quiet', ...boot, '-o', path, content]);
  const bytes = readFileSync(path);
  const md5 = createHash('md5')
    .update(bytes.subarray(0, 2 ** 20))
    .digest('hex');
  return { path, md5, sha256: createHash('sha256').update(bytes).digest('hex') };
}

/** SSH keys for cloud-init. cloud-init ignores bad ones in silence, so they are checked here. */
import { existsSync } from 'node:fs';

import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';
import { decodeText, readSmallFile } from './document.js';

/** The type and the key, after any options of an authorized_keys line. */
const publicKey = /(?:^|\s)((?:ssh|ecdsa|sk)-[\w@.-]+) +([A-Za-z0-9+/]+={0,2})(?:\s|$)/;

/** `given`: a public key, or a file with one on each line. Errors: USAGE. */
export function readSshKeys(given: string): string[] {
  const isLiteral = !existsSync(given) && /\s/.test(given) && /(ssh|ecdsa)-|PRIVATE KEY/.test(given);
  const text = isLiteral ? given : decodeText(readInput('--ssh-key', given));
  const source = isLiteral ? '--ssh-key' : `--ssh-key ${given}`;
  if (/PRIVATE KEY|^PuTTY-User-Key-File/m.test(text))
    throw new FalconError('USAGE', `${source} is a private key; give the public one, which ends in .pub`);
  if (text.includes('BEGIN SSH2 PUBLIC KEY'))
    throw new FalconError('USAGE', `${source} is in RFC 4716 format; convert it with ssh-keygen -i -f FILE`);
  const keys = text.split(/\r\n?|\n/).flatMap((line, index) => {
    const key = line.trim();
    if (key === '' || key.startsWith('#')) return [];
    if (isPublicKey(key)) return [key];
    throw new FalconError('USAGE', `${source}: line ${index + 1} is not a complete OpenSSH public key`);
  });
  if (keys.length === 0) throw new FalconError('USAGE', `${source} holds no key`);
  return keys;
}

/** Errors: USAGE. */
export function readInput(option: string, path: string): Buffer {
  const bytes = readSmallFile(path);
  if (bytes !== null) return bytes;
  throw new FalconError('USAGE', `${option} ${path} has more than ${bounds.importDocumentMaxBytes} bytes`);
}

/** In Base64, without the options and the comment of its line. */
export function publicKeyOf(line: string): string | undefined {
  return publicKey.exec(line)?.[2];
}

/** A key is a sequence of strings with lengths (RFC 4253), of which the first repeats its type. */
function isPublicKey(line: string): boolean {
  const [, type, encoded] = publicKey.exec(line) ?? [];
  if (type === undefined || encoded === undefined) return false;
  const key = Buffer.from(encoded, 'base64');
  if (key.toString('latin1', 4, 4 + type.length) !== type) return false;
  let [at, fields] = [0, 0];
  for (; at + 4 <= key.length; fields++) at += 4 + key.readUInt32BE(at);
  return at === key.length && fields >= 2;
}

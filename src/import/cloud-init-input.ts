/** SSH keys and user data for cloud-init. cloud-init ignores bad ones in silence, so they are checked here. */
import { existsSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';

import { isMap, isScalar, Lexer, LineCounter, parseDocument } from 'yaml';
import type { Document } from 'yaml';

import { bounds } from '../lib/bounds.js';
import { errnoOf, FalconError, messageOf } from '../lib/errors.js';
import { decodeText, readSmallFile } from './document.js';

/** The type and the key, after any options of an authorized_keys line. */
const publicKey = /(?:^|\s)((?:ssh|ecdsa|sk)-[\w@.-]+) +([A-Za-z0-9+/]+={0,2})(?:\s|$)/;

/** How the kinds of user data begin, but for MIME. */
const userDataHeader = /^\s*(#cloud-config|#!|#include|#cloud-boothook|#part-handler|## template: jinja)/i;

/** cloud-init looks for the header of a MIME message in so many bytes. */
const mimeScanBytes = 4096;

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

/** Text becomes UTF-8 with Unix line ends; gzip stays as it is. Errors: USAGE. */
export function readUserData(path: string): Buffer {
  const bytes = readInput('--user-data', path);
  const isGzip = bytes[0] === 0x1f && bytes[1] === 0x8b;
  const data = isGzip ? bytes : Buffer.from(decodeText(bytes).replaceAll('\r\n', '\n').trimStart());
  const seen = isGzip ? unpack(bytes, path) : data;
  if (/^\s*#cloud-config\s/i.test(seen.toString()))
    requireYaml(isGzip ? seen.toString() : decodeText(bytes), path);
  const isMime = /mime-version:/i.test(seen.toString('latin1', 0, mimeScanBytes));
  if (isMime || userDataHeader.test(seen.toString())) return data;
  throw new FalconError(
    'USAGE',
    `cloud-init would ignore --user-data ${path}: its first line must be #cloud-config, or #! for a script; a MIME message needs MIME-Version:`,
  );
}

function requireYaml(text: string, path: string): void {
  if (hasTooManyTokens(text))
    throw new FalconError('USAGE', `--user-data ${path} has more than ${bounds.yamlTokensMax} YAML tokens`);
  const lineCounter = new LineCounter();
  const { errors, contents } = parseYaml(text, lineCounter);
  const [error] = errors;
  const isEmpty = contents === null || (isScalar(contents) && contents.value === null);
  if (error === undefined && (isEmpty || isMap(contents))) return;
  const { line, col } = lineCounter.linePos(error?.pos[0] ?? 0);
  const why =
    error === undefined
      ? 'its YAML is not a mapping'
      : `it is not YAML: ${error.message.slice(0, 200)} at line ${line}, column ${col}`;
  throw new FalconError('USAGE', `cloud-init would ignore --user-data ${path}: ${why}`);
}

/** The parser needs about 1 KiB for each token, and the lexer keeps nothing. Comments and white space do not count. */
function hasTooManyTokens(text: string): boolean {
  let tokens = 0;
  for (const token of new Lexer().lex(text)) if (/^[^\s#\p{Cc}]/u.test(token)) tokens++;
  return tokens > bounds.yamlTokensMax;
}

/** As cloud-init reads it: YAML 1.1, in which the last of two equal keys counts. Aliases are not expanded. */
function parseYaml(text: string, lineCounter: LineCounter): Document {
  // The parser continues after an error, and would keep a stack trace for each.
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  try {
    return parseDocument(text, {
      version: '1.1',
      uniqueKeys: false,
      lineCounter,
      // An excerpt for each error would take quadratic time, and so would comparing the keys of an ordered map.
      prettyErrors: false,
      customTags: (tags) => tags.filter((tag) => typeof tag === 'string' || !tag.tag.endsWith(':omap')),
      resolveKnownTags: false,
    });
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
}

function unpack(gzip: Buffer, path: string): Buffer {
  try {
    return gunzipSync(gzip, { maxOutputLength: bounds.importDocumentMaxBytes });
  } catch (error) {
    if (errnoOf(error) === 'ERR_BUFFER_TOO_LARGE')
      throw new FalconError(
        'USAGE',
        `--user-data ${path} unpacks to more than ${bounds.importDocumentMaxBytes} bytes`,
      );
    throw new FalconError('USAGE', `--user-data ${path} cannot be unpacked: ${messageOf(error)}`);
  }
}

function readInput(option: string, path: string): Buffer {
  const bytes = readSmallFile(path);
  if (bytes !== null) return bytes;
  throw new FalconError('USAGE', `${option} ${path} has more than ${bounds.importDocumentMaxBytes} bytes`);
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

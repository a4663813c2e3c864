/** User data for cloud-init, which discards in silence what it cannot load. So it is loaded here first, by cloud-init's rules. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';

import { bounds } from '../lib/bounds.js';
import { errnoOf, FalconError, messageOf } from '../lib/errors.js';
import { repositoryRoot } from '../lib/root.js';
import { readInput } from './cloud-init-input.js';
import type { ImportContext } from './context.js';
import { decodeText } from './document.js';
import { refuse } from './refusal.js';
import { runTool } from './tools.js';
import { loginSettings, whyNoLogin } from './user-data-login.js';
import { canMerge, mergeSettings, type UserDataPart } from './user-data-merge.js';

export interface UserData {
  readonly path: string;
  /** For the seed. */
  readonly bytes: Buffer;
  /** So many blank lines at the start of the file are not in `bytes`. */
  readonly skippedLines: number;
}

const loader = join(repositoryRoot, 'src/import/user-data-parts.py');

/** The types of parts that cloud-init uses without a part handler. */
const knownTypes =
  /^text\/(cloud-config(-jsonp|-archive)?|cloud-boothook|jinja2|part-handler|x-include(-once)?-url|x-shellscript(-per-(boot|instance|once))?)$/;

/** Text becomes UTF-8 with Unix line ends; gzip stays as it is. Errors: USAGE. */
export function readUserData(path: string): UserData {
  const bytes = readInput('--user-data', path);
  if (isGzip(bytes)) return { path, bytes, skippedLines: 0 };
  const text = decodeText(bytes).replaceAll('\r\n', '\n');
  const kept = text.trimStart();
  const skippedLines = text.slice(0, text.length - kept.length).split('\n').length - 1;
  return { path, bytes: Buffer.from(kept), skippedLines };
}

/** Requires that cloud-init loads all of it, and then gives `sshKeys` to a user. Errors: USAGE, IMAGE_UNUSABLE, INTERRUPTED. */
export async function checkUserData(
  data: UserData,
  sshKeys: readonly string[],
  context: ImportContext,
): Promise<void> {
  const { path } = data;
  const parts = await loadParts(data, context);
  const hasHandler = parts.some(({ type }) => type === 'text/part-handler');
  if (parts.length === 0)
    throw new FalconError('USAGE', `cloud-init would ignore --user-data ${path}: it has no content`);
  for (const part of parts) {
    const why = whyIgnored(part, hasHandler, part.name === null ? data.skippedLines : 0);
    const what = part.name === null ? '' : `${part.name} of `;
    if (why !== null)
      throw new FalconError('USAGE', `cloud-init would ignore ${what}--user-data ${path}: ${why}`);
  }
  const why = whyNoLogin(parts, sshKeys);
  if (why !== null) throw new FalconError('USAGE', `--ssh-key does not go with --user-data ${path}: ${why}`);
}

function whyIgnored(part: UserDataPart, hasHandler: boolean, skippedLines: number): string | null {
  const { type, error } = part;
  if (error?.line !== undefined)
    return `${error.why} at line ${error.line + skippedLines}, column ${error.column}`;
  if (error != null) return error.why;
  if (!canMerge(part))
    return 'its merge_how or Merge-Type must be like list(append)+dict(recurse_array)+str()';
  if (hasHandler || knownTypes.test(type)) return null;
  return type === 'text/plain'
    ? 'its first line must be #cloud-config, or #! for a script; a MIME message needs MIME-Version:'
    : `its type ${type} is unknown`;
}

async function loadParts(data: UserData, { scratch, progress }: ImportContext): Promise<UserDataPart[]> {
  const content = isGzip(data.bytes) ? unpack(data) : data.bytes;
  // A script needs no Python.
  if (content.toString('latin1', 0, 2) === '#!')
    return [{ name: null, type: 'text/x-shellscript', merge: '' }];
  const file = join(scratch.folder(), 'user-data');
  writeFileSync(file, content, { mode: 0o600 });
  const { code, complaint, output } = await runTool(
    {
      program: '/usr/bin/python3',
      args: ['-I', loader, file, ...loginSettings, ...mergeSettings],
      memoryBytes: bounds.userDataMemoryBytes,
      status: () => `checking ${data.path}`,
    },
    progress,
  );
  if (code !== 0) refuse(`${data.path} cannot be checked: ${complaint}`);
  return JSON.parse(output) as UserDataPart[];
}

function isGzip(bytes: Buffer): boolean {
  return bytes[0] === 0x1f && bytes[1] === 0x8b;
}

function unpack({ bytes, path }: UserData): Buffer {
  try {
    return gunzipSync(bytes, { maxOutputLength: bounds.importDocumentMaxBytes });
  } catch (error) {
    if (errnoOf(error) === 'ERR_BUFFER_TOO_LARGE')
      throw new FalconError(
        'USAGE',
        `--user-data ${path} unpacks to more than ${bounds.importDocumentMaxBytes} bytes`,
      );
    throw new FalconError('USAGE', `--user-data ${path} cannot be unpacked: ${messageOf(error)}`);
  }
}

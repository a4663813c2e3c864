/**
 * The cluster secret in a cluster directory, and the steps that replace it.
 *
 *   secret             what a member proves when it connects
 *   secret.accepted    what else it accepts, while a replacement is under way
 *   secret.retired     digests of earlier secrets, so that an old copy of the directory brings none of them back
 */
import { createHash, randomBytes } from 'node:crypto';
import { closeSync, existsSync, fstatSync, openSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { replaceFile, syncDirectory } from '../../lib/forced-file.js';
import { onExit } from '../../lib/on-exit.js';
import { readTrimmed } from '../../lib/optional-file.js';

const acceptedName = 'secret.accepted';
const retiredName = 'secret.retired';

export const secretPattern = new RegExp(`^[0-9a-f]{${2 * bounds.secretBytes}}$`);

/** All hosts take one step before any takes the next, so every two members always have a secret in common. */
export const secretSteps = ['accept', 'use', 'finish'] as const;
export type SecretStep = (typeof secretSteps)[number];

/** By digests. */
export interface SecretState {
  readonly current: string;
  readonly accepted: readonly string[];
  readonly retired: readonly string[];
}

export function newSecret(): Uint8Array {
  return randomBytes(bounds.secretBytes);
}

export function hexOf(secret: Uint8Array): string {
  return Buffer.from(secret).toString('hex');
}

export function secretDigest(secret: Uint8Array): string {
  return createHash('sha256').update('falcon secret').update(secret).digest('hex').slice(0, 32);
}

/** Errors: SECRET_WRONG, SECRET_MODE. */
export function readSecret(directory: string): Uint8Array {
  const path = join(directory, 'secret');
  return parseSecret(readPrivate(path), path);
}

export function writeSecret(directory: string, secret: Uint8Array): void {
  replaceFile(join(directory, 'secret'), `${hexOf(secret)}\n`);
}

/** Errors: SECRET_WRONG, SECRET_MODE. */
export function acceptedSecrets(directory: string): Uint8Array[] {
  const path = join(directory, acceptedName);
  if (!existsSync(path)) return [];
  return readPrivate(path)
    .split('\n')
    .map((line) => parseSecret(line, path));
}

/** Errors: SECRET_WRONG, SECRET_MODE. */
export function secretState(directory: string): SecretState {
  return {
    current: secretDigest(readSecret(directory)),
    accepted: acceptedSecrets(directory).map(secretDigest),
    retired: readTrimmed(join(directory, retiredName))?.split('\n') ?? [],
  };
}

/** Each step may be repeated. Errors: CHANGE_REFUSED, SECRET_WRONG, SECRET_MODE. */
export function takeSecretStep(directory: string, step: SecretStep, secret: Uint8Array): void {
  const write = (name: string, lines: readonly string[]): void =>
    replaceFile(join(directory, name), `${[...new Set(lines)].join('\n')}\n`);
  const { current, accepted, retired } = secretState(directory);
  const digest = secretDigest(secret);
  if (retired.includes(digest)) throw new FalconError('CHANGE_REFUSED', 'that secret has been replaced');
  if (step === 'accept')
    return write(acceptedName, [...acceptedSecrets(directory), readSecret(directory), secret].map(hexOf));
  if (step === 'use') return writeSecret(directory, secret);
  if (current !== digest)
    throw new FalconError('CHANGE_REFUSED', 'another change of the secret is under way');
  const earlier = [...retired, ...accepted].filter((one) => one !== digest);
  if (earlier.length > 0) write(retiredName, earlier);
  rmSync(join(directory, acceptedName), { force: true });
  syncDirectory(directory);
}

function parseSecret(text: string, path: string): Uint8Array {
  if (!secretPattern.test(text))
    throw new FalconError('SECRET_WRONG', `${path} must hold ${bounds.secretBytes} bytes as hex digits`);
  return Uint8Array.from(Buffer.from(text, 'hex'));
}

function readPrivate(path: string): string {
  let file: number;
  try {
    file = openSync(path, 'r');
  } catch (error) {
    throw new FalconError('SECRET_WRONG', messageOf(error), { cause: error });
  }
  using _ = onExit(() => closeSync(file));
  const { mode } = fstatSync(file);
  if ((mode & 0o7777) !== 0o600)
    throw new FalconError('SECRET_MODE', `${path} has mode 0${(mode & 0o7777).toString(8)}`);
  return readFileSync(file, 'utf8').trim();
}

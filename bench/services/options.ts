/** The options of the services benchmark, from the environment as make passes it on. */
import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';

import { FalconError } from '../../src/lib/errors.js';
import { type Service, services } from './catalog.js';

type Environment = Readonly<Record<string, string | undefined>>;

/** What a protected guest and its unprotected baseline have in common. */
export interface Machine {
  readonly accelerator: 'tcg' | 'kvm';
  readonly cpus: number;
  readonly memoryMiB: number;
  readonly idle: number;
}

export interface Replication {
  readonly fabric: string;
  /** `default`: the build chooses. */
  readonly backups: string;
  /** The third host runs no guest. */
  readonly witness: boolean;
  /** Added to every fsync on the hosts. */
  readonly fsyncMs: number;
}

export interface Options {
  /** With the selected loads and duration. */
  readonly services: readonly Service[];
  readonly machines: readonly Machine[];
  readonly replications: readonly Replication[];
  readonly runs: number;
  readonly plainRuns: number;
  readonly kills: number;
  readonly lans: readonly string[];
  readonly against: string | null;
  /** Also run the loads under QEMU COLO. */
  readonly colo: boolean;
  readonly fresh: boolean;
  readonly json: boolean;
}

export const cliPath = 'dist/src/cli/main.js';

function wrong(name: string, what: string): never {
  throw new FalconError('USAGE', `${name}: ${what}`);
}

function words(env: Environment, name: string, fallback: readonly string[]): readonly string[] {
  return [...new Set(env[name]?.match(/[^\s,]+/g) ?? fallback)];
}

export function choices<T extends string>(
  env: Environment,
  name: string,
  all: readonly T[],
  fallback = all,
): T[] {
  return words(env, name, fallback).map(
    (word) => all.find((one) => one === word) ?? wrong(name, `${word} is none of ${all.join(', ')}`),
  );
}

function integers(env: Environment, name: string, fallback: number[], min: number, max: number): number[] {
  return words(env, name, fallback.map(String)).map((word) => {
    const fits = /^\d+$/.test(word) && Number(word) >= min && Number(word) <= max;
    return fits ? Number(word) : wrong(name, `must be ${min} to ${max}, not ${word}`);
  });
}

export function integer(env: Environment, name: string, fallback: number, min: number, max: number): number {
  const [first = fallback, ...more] = integers(env, name, [fallback], min, max);
  return more.length === 0 ? first : wrong(name, 'takes one value');
}

function selectServices(env: Environment): Service[] {
  const known = services.map(({ name }) => name);
  const names = choices(env, 'SERVICES', known);
  const selected = services.filter(({ name }) => names.includes(name));
  const offered = selected.flatMap((service) => service.loads.map(({ name }) => name));
  const loads = choices(env, 'LOADS', offered);
  return selected
    .map((service) => ({
      ...service,
      seconds: integer(env, 'DURATION', service.seconds, 1, 600),
      loads: service.loads.filter(({ name }) => loads.includes(name)),
    }))
    .filter((service) => service.loads.length > 0);
}

function selectMachines(env: Environment, selected: readonly Service[]): Machine[] {
  const idles = integers(env, 'IDLE', [0], 0, 65_535);
  for (const { name, idleMax } of selected) {
    if (Math.max(...idles) > idleMax)
      wrong('IDLE', `${name} admits at most ${idleMax} idle connections; select other SERVICES`);
  }
  return choices(env, 'ACCELERATOR', ['tcg', 'kvm'], ['tcg']).flatMap((accelerator) =>
    integers(env, 'CPUS', [1, 2], 1, 64).flatMap((cpus) =>
      integers(env, 'MEMORY', [512], 256, 1_048_576).flatMap((memoryMiB) =>
        idles.map((idle) => ({ accelerator, cpus, memoryMiB, idle })),
      ),
    ),
  );
}

function selectReplications(env: Environment): Replication[] {
  return choices(env, 'FABRICS', ['shm', 'tcp']).flatMap((fabric) =>
    choices(env, 'BACKUPS', ['default', 'active', 'passive', 'auto'], ['default']).flatMap((backups) =>
      integers(env, 'WITNESS', [0], 0, 1).flatMap((witnesses) =>
        integers(env, 'FSYNC_MS', [0], 0, 100).map((fsyncMs) => ({
          fabric,
          backups,
          witness: witnesses === 1,
          fsyncMs,
        })),
      ),
    ),
  );
}

export function otherCheckout(path: string): string | null {
  if (path === '') return null;
  return existsSync(join(path, cliPath))
    ? resolve(path)
    : wrong('AGAINST', `${path} is not a built checkout`);
}

function wantsColo(env: Environment, selected: readonly Service[]): boolean {
  if (integer(env, 'COLO', 0, 0, 1) === 0) return false;
  const withDisk = selected.find(({ image }) => image !== 'ram' && image !== 'web');
  if (withDisk !== undefined)
    wrong('COLO', `is set up without disks, and ${withDisk.name} needs one; select other SERVICES`);
  return true;
}

/** Errors: USAGE. */
export function parseOptions(env: Environment): Options {
  const selected = selectServices(env);
  const against = otherCheckout(env['AGAINST'] ?? '');
  const runs = integer(env, 'RUNS', against === null ? 1 : 3, 0, 99);
  const kills = integer(env, 'KILLS', against === null ? 3 : 0, 0, 99);
  if (runs + kills === 0) wrong('RUNS', 'with no runs and no KILLS there is nothing to measure');
  return {
    services: selected,
    machines: selectMachines(env, selected),
    replications: selectReplications(env),
    runs,
    plainRuns: integer(env, 'PLAIN', runs, 0, runs),
    kills,
    lans: choices(env, 'LANS', ['flood', 'learn']),
    against,
    colo: wantsColo(env, selected),
    fresh: integer(env, 'FRESH', 0, 0, 1) === 1,
    json: integer(env, 'JSON', 0, 0, 1) === 1,
  };
}

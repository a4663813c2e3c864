/** Other processes: what /proc shows of a pid, and what programs print. process-identity.ts recognises Falcon's own. */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { getDefaultHighWaterMark, type Readable, setDefaultHighWaterMark } from 'node:stream';

import { bounds } from './bounds.js';
import { errnoOf } from './errors.js';
import { orNull, readTrimmed } from './optional-file.js';

/** The arguments of a live process; null if there is none, or only its remains. */
export function commandLine(pid: number): string[] | null {
  if (!Number.isInteger(pid) || pid <= 1) return null;
  try {
    const text = readFileSync(`/proc/${pid}/cmdline`, 'utf8');
    // A zombie has no command line left.
    return text === '' ? null : text.replace(/\0$/, '').split('\0');
  } catch {
    return null;
  }
}

/** True if `args` contain `words`, in this order and next to each other. */
export function hasWords(args: readonly string[], words: readonly string[]): boolean {
  return args.some((_, start) => words.every((word, i) => args[start + i] === word));
}

/** Its effective user. */
export function userOf(pid: number): number {
  return Number(/^Uid:\s+\d+\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'latin1'))?.[1]);
}

export function hasOpen(pid: number, path: string): boolean {
  const isIt = (fd: string): boolean => {
    try {
      return readlinkSync(`/proc/${pid}/fd/${fd}`) === path;
    } catch {
      return false;
    }
  };
  return orNull(() => readdirSync(`/proc/${pid}/fd`).some(isIt)) ?? false;
}

/** For a child that has not been reaped, or a pid whose start time was just checked. false: the process is gone. */
export function signal(pid: number, name: NodeJS.Signals): boolean {
  try {
    process.kill(pid, name);
    return true;
  } catch (error) {
    if (errnoOf(error) === 'ESRCH') return false;
    throw error;
  }
}

/** The pid in a file, or null if the file is missing or holds no pid. */
export function readPidFile(path: string): number | null {
  const text = readTrimmed(path) ?? '';
  return /^[1-9][0-9]{0,9}$/.test(text) ? Number(text) : null;
}

/** What a program prints; null: it cannot be asked. */
export function says(program: string, ...args: string[]): string | null {
  try {
    return execFileSync(program, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] }).trim();
  } catch {
    return null;
  }
}

/**
 * The streams that `make` makes stop reading as soon as they are paused. By default they fill a buffer first, which takes a wake-up
 * for each byte of a serial port. Node.js has no option for that.
 */
export function withoutReadAhead<Made>(make: () => Made): Made {
  const before = getDefaultHighWaterMark(false);
  setDefaultHighWaterMark(false, 1);
  try {
    return make();
  } finally {
    setDefaultHighWaterMark(false, before);
  }
}

/** Collects the output of streams. The returned function gives its tail, at most bounds.logTailMaxBytes. */
export function keepTail(...streams: readonly Readable[]): () => string {
  let said = '';
  for (const stream of streams)
    stream.on('data', (chunk: Buffer) => {
      said = (said + chunk.toString('utf8')).slice(-bounds.logTailMaxBytes);
    });
  return () => said;
}

/**
 * Recognises Falcon's own processes, and keeps track of them.
 *
 * Any user can start a process with any name and arguments, and a pid is reused once its process has ended. So a process is
 * recognised by its owner before its arguments are read, and is from then on known by its pid and its start time.
 */
import { readdirSync, statSync } from 'node:fs';
import { basename } from 'node:path';

import { orNull, readTrimmed } from './optional-file.js';
import { isTrusted } from './private.js';
import { commandLine, signal } from './processes.js';

export interface ProcessId {
  readonly pid: number;
  /** In clock ticks since the host has booted. */
  readonly startedAt: string;
}

export interface Wanted {
  /** The user that owns it. 'operator': one that may change the cluster's directory, such as root. */
  readonly owner: number | 'operator';
  /** What the name of its program starts with. */
  readonly program?: string;
  readonly matches: (args: readonly string[], pid: number) => boolean;
}

const setuidMode = 0o4000;
/** Positions in /proc/PID/stat, behind the name. */
const statField = { state: 0, threads: 17, startTime: 19 } as const;

export function findOwn(wanted: Wanted): ProcessId[] {
  const pids = readdirSync('/proc').filter((name) => /^[0-9]+$/.test(name));
  return pids.flatMap((pid) => recognise(Number(pid), wanted) ?? []);
}

/** null: no such process has this pid. */
export function recognise(pid: number, wanted: Wanted): ProcessId | null {
  if (!isWanted(pid, wanted)) return null;
  const startedAt = statOf(pid)?.[statField.startTime];
  // The pid may have been reused before the start time was read.
  return startedAt !== undefined && isWanted(pid, wanted) ? { pid, startedAt } : null;
}

/** It has not begun to exit. */
export function isRunning(process: ProcessId): boolean {
  return currentStat(process) !== null && commandLine(process.pid) !== null;
}

/** It has closed its files too, which may be long after it has begun to exit. */
export function hasEnded(process: ProcessId): boolean {
  const stat = currentStat(process);
  return stat === null || (/[ZX]/.test(stat[statField.state]!) && Number(stat[statField.threads]) <= 1);
}

/** false: the process is gone. */
export function signalProcess(process: ProcessId, name: NodeJS.Signals): boolean {
  return currentStat(process) !== null && signal(process.pid, name);
}

function statOf(pid: number): string[] | null {
  const text = readTrimmed(`/proc/${pid}/stat`);
  return text === null ? null : text.slice(text.lastIndexOf(')') + 2).split(' ');
}

function currentStat({ pid, startedAt }: ProcessId): string[] | null {
  const stat = statOf(pid);
  return stat?.[statField.startTime] === startedAt ? stat : null;
}

function isWanted(pid: number, { owner, program = '', matches }: Wanted): boolean {
  const status = readTrimmed(`/proc/${pid}/status`) ?? '';
  const [uid] = numbersOf(status, 'Uid');
  if (uid === undefined || !(owner === 'operator' ? isTrusted(uid) : uid === owner)) return false;
  const args = commandLine(pid);
  if (args === null || !basename(args[0] ?? '').startsWith(program) || !matches(args, pid)) return false;
  return !isInContainer(pid, status) && !(owner === 'operator' && isSetuid(pid, status));
}

/** The real id comes first. */
function numbersOf(status: string, field: 'Uid' | 'Gid' | 'NSpid'): number[] {
  return new RegExp(`^${field}:\\t(.*)$`, 'm').exec(status)?.[1]?.split('\t').map(Number) ?? [];
}

/** Its root is not this host's operator, and the paths in its arguments name other files. */
function isInContainer(pid: number, status: string): boolean {
  if (numbersOf(status, 'NSpid').length <= 1) return false;
  const [ours, its] = [statSync('/'), orNull(() => statSync(`/proc/${pid}/root`))];
  return its?.dev !== ours.dev || its.ino !== ours.ino;
}

/** A program such as sudo is root's, with arguments that any user has chosen. It keeps that user's group. */
function isSetuid(pid: number, status: string): boolean {
  const program = orNull(() => statSync(`/proc/${pid}/exe`));
  if (program !== null) return (program.mode & setuidMode) !== 0;
  const [gid] = numbersOf(status, 'Gid');
  return gid !== 0 && gid !== process.getgid?.();
}

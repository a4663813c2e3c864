/**
 * Finds in a daemon's log why it has exited. The last line is often not the reason: pending work is still
 * logged after it, and a stack trace has many lines.
 */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { onExit } from '../../lib/on-exit.js';
import { isRecord } from '../schema.js';

/** Lines that report a fatal error: Falcon's, the native code's, V8's, and an uncaught exception. */
const lastWords = [
  /^falcond: [A-Z][A-Z0-9_]*: /,
  /^INVARIANT_BROKEN /,
  /^terminate called /,
  /^FATAL ERROR: /,
  /^[A-Za-z]*Error( \[\w+\])?: /,
];
const levels = { error: 50, fatal: 60 } as const;
/** The first record that a launcher writes to a daemon's log. */
export const startRecord = 'falcond is started';
/** Records that begin a run. Earlier lines belong to a previous run. */
const beginnings: readonly string[] = [startRecord, 'log recovered', 'falcond runs'];

interface Line {
  /** As a person wants to read it. */
  readonly text: string;
  /** The record's log level; null: the line is not a record. */
  readonly level: number | null;
  readonly begins: boolean;
  readonly ends: boolean;
}

/** Why the daemon's last run ended; null if the log has no reason: it runs, or was stopped or killed. */
export function endOfDaemon(log: string): string | null {
  return linesOfLastRun(tailOf(log, 0)).findLast(({ ends }) => ends)?.text ?? null;
}

/** The line from byte `from` on that explains best why a daemon has failed; null if there is none at all. */
export function explainingLine(log: string, from = 0): string | null {
  return explainingText(tailOf(log, from));
}

/** The same for a log's text. */
export function explainingText(log: string): string | null {
  const lines = linesOfLastRun(log);
  const line =
    lines.findLast(({ ends }) => ends) ??
    lines.findLast(({ level }) => level !== null && level >= levels.error) ??
    lines.at(-1);
  return line?.text ?? null;
}

function linesOfLastRun(log: string): readonly Line[] {
  const lines = log
    .split('\n')
    .filter((line) => line.trim() !== '')
    .map(readLine);
  const start = lines.findLastIndex(({ begins }) => begins);
  return lines.slice(Math.max(start, 0));
}

/** Empty if the file is missing. */
function tailOf(path: string, from: number): string {
  let file: number;
  try {
    file = openSync(path, 'r');
  } catch {
    return '';
  }
  using _ = onExit(() => closeSync(file));
  const { size } = fstatSync(file);
  const start = Math.max(from, size - bounds.logTailMaxBytes, 0);
  const buffer = new Uint8Array(Math.max(size - start, 0));
  const length = readSync(file, buffer, 0, buffer.length, start);
  return new TextDecoder().decode(buffer.subarray(0, length));
}

function readLine(line: string): Line {
  const record = recordOf(line);
  if (record === null) {
    const ends = lastWords.some((words) => words.test(line));
    return { text: shortened(line.trim().replace(/^falcond: /, '')), level: null, begins: false, ends };
  }
  const { code, msg, level } = record;
  const text = typeof code === 'string' && !msg.includes(code) ? `${code}: ${msg}` : msg;
  return {
    text: shortened(text),
    level: typeof level === 'number' ? level : null,
    begins: beginnings.includes(msg),
    ends: level === levels.fatal,
  };
}

/** A pino record; null: the line is not one. */
function recordOf(line: string): (Record<string, unknown> & { readonly msg: string }) | null {
  try {
    const record: unknown = JSON.parse(line);
    return isRecord(record) && typeof record['msg'] === 'string' ? { ...record, msg: record['msg'] } : null;
  } catch {
    return null;
  }
}

function shortened(text: string): string {
  return text.slice(0, bounds.logLineMaxChars);
}

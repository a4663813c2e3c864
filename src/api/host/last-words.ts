/**
 * Why a daemon has ended, as its log tells. The last line is often none of the reason: what was under way is still logged
 * behind it, and a stack has many lines.
 */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { isRecord } from '../schema.js';

/** Lines by which a process says what ends it: ours, the native code's, V8's, and an error that nobody caught. */
const lastWords = [
  /^falcond: [A-Z][A-Z0-9_]*: /,
  /^INVARIANT_BROKEN /,
  /^terminate called /,
  /^FATAL ERROR: /,
  /^[A-Za-z]*Error( \[\w+\])?: /,
];
const levels = { error: 50, fatal: 60 } as const;
/** What whoever starts a daemon writes first into its log. */
export const startRecord = 'falcond is started';
/** Records with which a run begins: what stands before them ended an earlier one. */
const beginnings: readonly string[] = [startRecord, 'log recovered', 'falcond runs'];

interface Line {
  /** As a person wants to read it. */
  readonly text: string;
  /** Of a record; null: it is none. */
  readonly level: number | null;
  readonly begins: boolean;
  readonly ends: boolean;
}

/** What ended the daemon's last run; null if its log does not say so: it runs, it was stopped, or it was killed. */
export function endOfDaemon(log: string): string | null {
  return linesOfLastRun(tailOf(log, 0)).findLast(({ ends }) => ends)?.text ?? null;
}

/** The line from byte `from` on that explains best why a daemon has failed; null if there is none at all. */
export function explainingLine(log: string, from = 0): string | null {
  return explainingText(tailOf(log, from));
}

/** The same for a log that is no file. */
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
  try {
    const { size } = fstatSync(file);
    const start = Math.max(from, size - bounds.logTailMaxBytes, 0);
    const buffer = new Uint8Array(Math.max(size - start, 0));
    const length = readSync(file, buffer, 0, buffer.length, start);
    return new TextDecoder().decode(buffer.subarray(0, length));
  } finally {
    closeSync(file);
  }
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

/** A record of pino; null: the line is none. */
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

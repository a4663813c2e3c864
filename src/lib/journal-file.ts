/** Reads a journal: one JSON object a line, in a file and its rotated predecessor. */
import { existsSync, readFileSync } from 'node:fs';

/** Oldest first. A line that a loss of power has cut is skipped. */
export function readJournal<Line>(path: string): Line[] {
  return [`${path}.1`, path]
    .flatMap((file) => (existsSync(file) ? readFileSync(file, 'utf8').split('\n') : []))
    .flatMap((line) => parse<Line>(line));
}

function parse<Line>(line: string): Line[] {
  try {
    return line === '' ? [] : [JSON.parse(line) as Line];
  } catch {
    return [];
  }
}

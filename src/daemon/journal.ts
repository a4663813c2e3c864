/** What was noticed and decided, one JSON object a line, in a file that does not grow for ever. */
import { closeSync, openSync } from 'node:fs';

import { bounds } from '../lib/bounds.js';
import { readJournal } from '../lib/journal-file.js';
import { BoundedLog } from '../lib/log-file.js';

export class Journal<Line> {
  private readonly fd: number;
  /** null: closed. */
  private file: BoundedLog | null;
  /** In memory, so that a client that polls never has the event loop read and parse the file. */
  private readonly lines: Line[];

  constructor(path: string) {
    this.lines = readJournal<Line>(path).slice(-bounds.eventsKeptMax);
    this.fd = openSync(path, 'a', 0o600);
    this.file = new BoundedLog(this.fd, bounds.eventsFileMaxBytes);
  }

  write(record: Line): void {
    this.file?.write(`${JSON.stringify(record)}\n`);
    if (this.lines.push(record) > bounds.eventsKeptMax) this.lines.shift();
  }

  /** The newest that are wanted, oldest first. */
  read(isWanted: (line: Line) => boolean = () => true): Line[] {
    return this.lines.filter(isWanted).slice(-bounds.eventsToldMax);
  }

  close(): void {
    this.file = null;
    closeSync(this.fd);
  }
}

/** What was noticed and decided, one JSON object a line, in a file that does not grow for ever. */
import { openSync } from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { readJournal } from '../../lib/journal-file.js';
import { BoundedLog } from '../../lib/log-file.js';

export class Journal<Line> {
  private readonly file: BoundedLog;
  /** In memory, so that a client that polls never has the event loop read and parse the file. */
  private readonly lines: Line[];

  constructor(path: string, warn: (text: string) => void = () => undefined) {
    this.lines = readJournal<Line>(path).slice(-bounds.eventsKeptMax);
    this.file = new BoundedLog(openSync(path, 'a', 0o600), bounds.eventsFileMaxBytes);
    this.file.onDropped = (bytes) => warn(`${bytes} bytes could not be written to ${path}`);
  }

  write(record: Line): void {
    this.file.write(`${JSON.stringify(record)}\n`);
    if (this.lines.push(record) > bounds.eventsKeptMax) this.lines.shift();
  }

  /** The newest that are wanted, oldest first. */
  read(isWanted: (line: Line) => boolean = () => true): Line[] {
    return this.lines.filter(isWanted).slice(-bounds.eventsToldMax);
  }

  close(): Promise<void> {
    return this.file.close();
  }
}

/**
 * The tickets of a host, as the names of empty files in shared memory. One readdir reads them all, no lock is needed, and a
 * full file system still takes them. If the directory cannot be used, resyncs start without waiting.
 */
import { readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { makePrivate } from '../../lib/private.js';
import { type Ticket, ticketKinds, type TurnBoard } from '../../ports/turn-board.js';
import { hostPath } from './host-directory.js';

export interface TurnFilesOptions {
  readonly cluster: string;
  readonly node: string;
  warn(text: string): void;
}

export class TurnFiles implements TurnBoard {
  private readonly options: TurnFilesOptions;
  private posted: string | null = null;
  private warned = false;

  constructor(options: TurnFilesOptions) {
    this.options = options;
  }

  post(ticket: Ticket | null, now: number): void {
    const { cluster, node } = this.options;
    const name =
      ticket && [cluster, node, now, ticket.kind, ticket.backups, ticket.running, ticket.since].join();
    const before = this.posted;
    if (name === before) return;
    this.posted = name;
    this.inDirectory((directory) => {
      if (name !== null) writeFileSync(join(directory, name), '', { mode: 0o600 });
      if (before !== null) rmSync(join(directory, before), { force: true });
    });
  }

  others(now: number): Ticket[] {
    const tickets: Ticket[] = [];
    this.inDirectory((directory) => {
      for (const name of readdirSync(directory)) {
        const [cluster, , postedAt, word, backups, running, since] = name.split(',');
        const kind = ticketKinds.find((one) => one === word);
        if (kind === undefined || since === undefined) continue;
        const valid = Math.abs(now - Number(postedAt)) < bounds.ticketLifeMs;
        if (!valid) rmSync(join(directory, name), { force: true });
        else if (cluster !== this.options.cluster)
          tickets.push({ kind, backups: Number(backups), running: running === 'true', since: Number(since) });
      }
    });
    return tickets;
  }

  private inDirectory(work: (directory: string) => void): void {
    try {
      const directory = process.env['FALCON_TURNS'] ?? hostPath('turns');
      makePrivate(directory);
      work(directory);
    } catch (error) {
      if (!this.warned) this.options.warn(`resyncs do not take turns with other VMs: ${messageOf(error)}`);
      this.warned = true;
    }
  }
}

/**
 * One attachment to a VM's serial port, shared by all pages. Its output is numbered by byte, so a reader asks for what
 * follows its last piece. It attaches for the first reader, and detaches when nobody has read for a while.
 */
import { EventEmitter, once } from 'node:events';
import type { Duplex } from 'node:stream';

import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import type { ConsoleOutput } from './schemas.js';

/** `say` reports each change of the attachment. */
export type OpenSerial = (say: (status: string) => void) => Promise<Duplex>;

interface Session {
  readonly stream: Promise<Duplex>;
  readonly idle: NodeJS.Timeout;
}

export class SharedConsole {
  private readonly open: OpenSerial;
  private readonly news = new EventEmitter().setMaxListeners(bounds.uiMaxConnections);
  private session: Session | null = null;
  private status = '';
  /** The last output, a character for each byte, and the number of bytes before it. */
  private kept = '';
  private keptFrom = 0;

  constructor(open: OpenSerial) {
    this.open = open;
  }

  /** If nothing follows `from` yet, it waits for news, or until `deadline`. Errors: those of `open`, CONSOLE_CLOSED. */
  async read(from: number, deadline: AbortSignal): Promise<ConsoleOutput> {
    this.attach();
    const end = (): number => this.keptFrom + this.kept.length;
    if (from === end() || this.kept === '') {
      const news: unknown[] = await once(this.news, 'news', { signal: deadline }).catch(() => []);
      if (news[0] instanceof FalconError) throw news[0];
    }
    const offset = from >= this.keptFrom && from <= end() ? from : this.keptFrom;
    const data = Buffer.from(this.kept.slice(offset - this.keptFrom), 'latin1').toString('base64');
    return { offset, next: end(), data, status: this.status };
  }

  /** Errors: those of `open`; GUEST_WRONG_STATE if earlier input is still waiting. */
  async write(input: Buffer): Promise<void> {
    const stream = await this.attach().stream;
    if (stream.writableLength > bounds.uiBodyMaxBytes)
      throw new FalconError('GUEST_WRONG_STATE', 'it has not read the earlier input');
    stream.write(input);
  }

  close(): void {
    const { session } = this;
    if (session === null) return;
    this.session = null;
    clearTimeout(session.idle);
    session.stream.then(
      (stream) => stream.destroy(),
      () => undefined,
    );
    // The next attachment repeats recent output. The skipped byte makes readers start over.
    this.keptFrom += this.kept.length + Math.sign(this.kept.length);
    this.kept = '';
  }

  private attach(): Session {
    if (this.session !== null) {
      this.session.idle.refresh();
      return this.session;
    }
    const whileCurrent = (change: () => void): void => {
      if (this.session !== session) return;
      change();
      this.news.emit('news');
    };
    const fail = (error: unknown): void => {
      if (this.session !== session) return;
      this.close();
      this.news.emit('news', asFalconError(error));
    };
    const session: Session = {
      stream: Promise.resolve().then(() => this.open((status) => whileCurrent(() => (this.status = status)))),
      idle: setTimeout(() => this.close(), bounds.uiConsoleIdleMs).unref(),
    };
    this.session = session;
    this.status = 'attaching';
    session.stream.then((stream) => {
      stream.on('data', (chunk: Buffer) => whileCurrent(() => this.keep(chunk)));
      stream.on('error', fail).on('end', () => fail(new FalconError('CONSOLE_CLOSED')));
    }, fail);
    return session;
  }

  private keep(chunk: Buffer): void {
    this.kept += chunk.toString('latin1');
    if (this.kept.length <= 2 * bounds.uiConsoleKeptBytes) return;
    this.keptFrom += this.kept.length - bounds.uiConsoleKeptBytes;
    this.kept = this.kept.slice(-bounds.uiConsoleKeptBytes);
  }
}

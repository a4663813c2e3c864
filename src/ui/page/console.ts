/** The VM's serial console in xterm.js. Guest output can draw characters, and do nothing else. */
import type * as Xterm from '@xterm/xterm';

import type { ConsoleOutput } from '../schemas.js';
import { get, messageOf, post } from './client.js';
import { part, show } from './dom.js';

const xtermUrl = './xterm.js';
const retryMs = 1000;
/** A piece of a long paste, well within the limit of a request. */
const inputMaxBytes = 4096;

export class ConsolePanel {
  private readonly path: string;
  private readonly writable: boolean;
  private terminal: Xterm.Terminal | null = null;
  private closed = false;
  /** Input that waits for the request before it: requests in parallel could overtake each other. */
  private input: number[] = [];
  private sending = false;

  constructor(vm: string, writable: boolean) {
    this.path = `/vms/${vm}/console`;
    this.writable = writable;
    this.follow().catch((error: unknown) => this.report('console-status', messageOf(error)));
  }

  close(): void {
    for (const id of ['console-status', 'console-error']) this.report(id, '');
    this.closed = true;
    this.terminal?.dispose();
    document.adoptedStyleSheets = [];
  }

  private report(id: string, text: string): void {
    if (!this.closed) show(part(id), text);
  }

  private async follow(): Promise<void> {
    const xterm = (await import(xtermUrl)) as typeof Xterm;
    if (this.closed) return;
    const terminal = (this.terminal = newTerminal(xterm, this.writable));
    terminal.onData((text) => void this.send(new TextEncoder().encode(text)));
    withAdoptedStyles(() => terminal.open(part('terminal')));
    terminal.textarea?.setAttribute('tabindex', '-1');
    terminal.focus();
    part('terminal').scrollIntoView({ block: 'nearest' });
    for (let from = 0; !this.closed;) {
      const output = await get<ConsoleOutput>(`${this.path}?from=${from}`).catch(messageOf);
      if (this.closed) return;
      if (typeof output === 'string') {
        this.report('console-status', output);
        await new Promise((resolve) => setTimeout(resolve, retryMs));
        continue;
      }
      this.report('console-status', `${output.status}${this.writable ? '' : ' · read-only'}`);
      if (output.offset !== from) terminal.reset();
      from = output.next;
      const bytes = Uint8Array.from(atob(output.data), (byte) => byte.charCodeAt(0));
      await new Promise<void>((resolve) => terminal.write(bytes, resolve));
    }
  }

  private async send(bytes: Uint8Array): Promise<void> {
    this.input = [...this.input, ...bytes];
    if (this.sending) return;
    this.sending = true;
    try {
      while (this.input.length > 0 && !this.closed)
        await post(this.path, { data: btoa(String.fromCharCode(...this.input.splice(0, inputMaxBytes))) });
      this.report('console-error', '');
    } catch (error) {
      // The rest of a command whose beginning is lost must not arrive later.
      this.input = [];
      this.report('console-error', `Input was lost: ${messageOf(error)}`);
    }
    this.sending = false;
  }
}

function newTerminal({ Terminal }: typeof Xterm, writable: boolean): Xterm.Terminal {
  const terminal = new Terminal({
    disableStdin: !writable,
    fontFamily: getComputedStyle(document.body).getPropertyValue('--mono'),
    fontSize: 13,
    theme: { background: '#10141b' },
  });
  ignoreQueriesAndLinks(terminal.parser);
  return terminal;
}

/** A terminal answers queries by typing. Each open page would do so, also for output of long ago. */
function ignoreQueriesAndLinks(parser: Xterm.IParser): void {
  const ignore = (): boolean => true;
  for (const prefix of ['', '>']) parser.registerCsiHandler({ prefix, final: 'c' }, ignore);
  for (const prefix of ['', '?']) {
    parser.registerCsiHandler({ prefix, final: 'n' }, ignore);
    parser.registerCsiHandler({ prefix, intermediates: '$', final: 'p' }, ignore);
  }
  parser.registerDcsHandler({ intermediates: '$', final: 'q' }, ignore);
  const [palette, link, foreground, background, cursor, focusReports] = [4, 8, 10, 11, 12, 1004];
  for (const id of [palette, link, foreground, background, cursor]) parser.registerOscHandler(id, ignore);
  parser.registerCsiHandler({ prefix: '?', final: 'h' }, (modes) => modes.includes(focusReports));
}

/**
 * xterm.js creates style elements, which the content security policy forbids. It gets inert ones, whose text goes to
 * style sheets made by script.
 */
function withAdoptedStyles(open: () => void): void {
  const createElement = document.createElement.bind(document);
  document.createElement = (tag: string): HTMLElement => {
    if (tag !== 'style') return createElement(tag);
    const sheet = new CSSStyleSheet();
    document.adoptedStyleSheets.push(sheet);
    const set = (text: string): void => sheet.replaceSync(text);
    return Object.defineProperty(createElement('template'), 'textContent', { set });
  };
  try {
    open();
  } finally {
    document.createElement = createElement;
  }
}

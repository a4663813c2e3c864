/**
 * The transport of the page inside Cockpit. It starts a `falcon ui` of its own as root, which Cockpit allows only with
 * administrative access, and ends when the page closes or that access is turned off.
 */
import { type ApiRequest, type DisplayLink, noResponse, type Transport } from './transport.js';

interface Failure {
  readonly problem?: string | null;
  readonly status?: number | null;
  readonly message?: string;
}

interface Call {
  then(done: (data: string) => void, failed: (failure: Failure, data?: string) => void): unknown;
  stream(take: (data: string) => void): unknown;
  close(problem: string): void;
}

interface Channel {
  send(data: Uint8Array): void;
  close(): void;
  addEventListener(type: 'message', listener: (event: Event, data: Uint8Array) => void): void;
  addEventListener(
    type: 'close' | 'control',
    listener: (event: Event, options: { command?: string }) => void,
  ): void;
}

/** What is used of cockpit.js. */
export interface Cockpit {
  spawn(words: readonly string[], options: object): Call;
  http(options: object): { request(options: object): Call };
  channel(options: object): Channel;
}

interface Server {
  readonly address: string;
  readonly port: number;
  readonly headers: Readonly<Record<string, string>>;
}

const command = ['falcon', 'ui', '--port', '0', '--json', '--allow-writes'];
const denied = 'Falcon needs administrative access. Turn it on at the top of this page';

export class CockpitTransport implements Transport {
  private readonly cockpit: Cockpit;
  private starting: Promise<Server> | null = null;
  private server: Server | null = null;

  constructor(cockpit: Cockpit) {
    this.cockpit = cockpit;
    followTheme();
    addEventListener('storage', followTheme);
  }

  async request({ method, path, body, timeoutMs }: ApiRequest): ReturnType<Transport['request']> {
    const { address, port, headers } = await (this.starting ??= this.start());
    const call = this.cockpit
      .http({ address, port })
      .request({ method, path, body, headers: { ...headers, 'Content-Type': 'application/json' } });
    const timer = timeoutMs === null ? undefined : setTimeout(() => call.close('timeout'), timeoutMs);
    return new Promise<{ ok: boolean; text: string }>((resolve, reject) => {
      call.then(
        (text) => resolve({ ok: true, text }),
        ({ status }, text = '') => (status ? resolve({ ok: false, text }) : reject(new Error(noResponse))),
      );
    }).finally(() => clearTimeout(timer));
  }

  openDisplay(path: string): DisplayLink {
    const stream = new DisplayStream();
    const { server } = this;
    if (server === null) return { channel: stream, ended: Promise.resolve(noResponse) };
    const { address, port } = server;
    const headers = Object.entries({ ...server.headers, Connection: 'Upgrade', Upgrade: 'rfb' });
    const upgrade = [`GET ${path} HTTP/1.1`, ...headers.map(([name, value]) => `${name}: ${value}`), '', ''];
    const channel = this.cockpit.channel({ payload: 'stream', binary: true, address, port });
    return { channel: stream, ended: stream.run(channel, upgrade.join('\r\n')) };
  }

  /** After it has ended, the next request starts another. */
  private start(): Promise<Server> {
    return new Promise((resolve, reject) => {
      const call = this.cockpit.spawn(command, { superuser: 'require', err: 'message' });
      let printed = '';
      call.stream((text) => {
        printed += text;
        if (this.server !== null || !printed.endsWith('\n')) return;
        const { origin, token } = JSON.parse(printed) as { origin: string; token: string };
        const { hostname: address, host, port } = new URL(origin);
        this.server = {
          address,
          port: Number(port),
          headers: { Host: host, Authorization: `Bearer ${token}` },
        };
        resolve(this.server);
      });
      const ended = ({ problem, message = noResponse }: Failure): void => {
        this.starting = this.server = null;
        reject(new Error(problem === 'access-denied' ? denied : message));
      };
      call.then(() => ended({}), ended);
    });
  }
}

/** Cockpit keeps the user's choice of `light`, `dark` or `auto` there. */
function followTheme(): void {
  const style = localStorage.getItem('shell:style');
  document.documentElement.style.colorScheme = style === 'light' || style === 'dark' ? style : '';
}

/** A stream of Cockpit, with the members that noVNC demands of a WebSocket. */
class DisplayStream {
  binaryType = 'arraybuffer';
  protocol = '';
  readyState: number = WebSocket.CONNECTING;
  onopen: (() => void) | null = null;
  onmessage: ((event: { data: ArrayBuffer }) => void) | null = null;
  onclose: ((event: object) => void) | null = null;
  onerror: (() => void) | null = null;
  private channel: Channel | null = null;
  /** Of the server's response to the upgrade. */
  private head = '';

  /** Resolves when the stream ends, with the server's reason for a refusal. */
  run(channel: Channel, upgrade: string): Promise<string> {
    this.channel = channel;
    channel.addEventListener('message', (_event, data) => this.receive(data));
    channel.addEventListener('control', (_event, { command }) => command === 'done' && channel.close());
    channel.send(new TextEncoder().encode(upgrade));
    return new Promise((resolve) => {
      channel.addEventListener('close', () => {
        this.readyState = WebSocket.CLOSED;
        this.onclose?.({ code: 1000 });
        resolve(/^HTTP\/1\.1 [45]\d\d (.*)/.exec(this.head)?.[1] ?? '');
      });
    });
  }

  send(data: Uint8Array): void {
    // noVNC reuses its buffer.
    this.channel?.send(data.slice());
  }

  close(): void {
    this.channel?.close();
  }

  private receive(data: Uint8Array): void {
    let at = 0;
    while (at < data.length && !this.head.endsWith('\r\n\r\n')) this.head += String.fromCharCode(data[at++]!);
    if (!/^HTTP\/1\.1 101 .*\r\n\r\n$/s.test(this.head)) return;
    if (this.readyState === WebSocket.CONNECTING) {
      this.readyState = WebSocket.OPEN;
      this.onopen?.();
    }
    if (at < data.length) this.onmessage?.({ data: data.slice(at).buffer });
  }
}

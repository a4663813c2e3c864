/**
 * A session with another machine: `falcon-host serve` there, its standard input and output here, and the admin protocol between
 * them. Who may do so, and how the machine is found, is ssh's affair: the user's keys, known hosts and configuration.
 */
import { execFile, spawn } from 'node:child_process';
import type { ChildProcessByStdio } from 'node:child_process';
import { Socket } from 'node:net';
import type { Readable, Writable } from 'node:stream';

import { errorFrom, formatLine, LineSplitter, parseReply } from '../api/admin/protocol.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError, messageOf } from '../lib/errors.js';
import { keepTail } from '../lib/processes.js';
import { quoted } from '../lib/shell.js';
import { parseDestination } from '../lib/ssh-destination.js';
import { monotonicMs } from '../lib/time.js';
import type { HostInput, HostMethod, HostResult } from './host-requests.js';
import { defaultSshPort, ownAddressOf, printedBy } from './this-machine.js';

/** No question is asked that a script could not answer, and a machine that is gone is noticed. */
const options = [
  '-T',
  ...['-o', 'BatchMode=yes'],
  ...['-o', `ConnectTimeout=${bounds.sshConnectMs / 1000}`],
  ...['-o', `ServerAliveInterval=${bounds.sshAliveMs / 1000}`],
  ...['-o', 'ServerAliveCountMax=3'],
];

/** The remote shell's exit code for a missing program. */
const notFound = 127;

export type Ssh = ChildProcessByStdio<Writable, Readable, Readable>;

/** Becomes root by sudo if it is not, and runs what it is given. */
const asRoot = '[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@"';

/** The command line of ssh, up to the destination. Errors: USAGE. */
function sshTo(destination: string, flags: readonly string[]): [program: string, args: string[]] {
  const [program = 'ssh', ...own] = (process.env['FALCON_SSH'] ?? 'ssh').split(' ');
  const parsed = parseDestination(destination);
  if (parsed === null) throw new FalconError('USAGE', `a host is [USER@]HOST[:PORT], not ${destination}`);
  const port = parsed.port === null ? [] : ['-p', String(parsed.port)];
  return [program, [...own, ...flags, ...port, parsed.login]];
}

/** The command that runs `words` there as root. */
function sshCommand(destination: string, words: readonly string[]): [program: string, args: string[]] {
  const [program, args] = sshTo(destination, options);
  const command = ['sh', '-c', quoted(asRoot), 'sh', ...words.map(quoted)].join(' ');
  return [program, [...args, command]];
}

/** The port that ssh would connect to, also if its configuration sets it. Makes no connection. */
export function sshPort(destination: string): Promise<number> {
  const [program, args] = sshTo(destination, ['-G']);
  return new Promise((resolve) => {
    execFile(program, args, { timeout: bounds.sshConfigMs }, (_error, out) => {
      const configured = /^port (\d+)$/m.exec(out)?.[1];
      resolve(Number(configured ?? parseDestination(destination)?.port ?? defaultSshPort));
    });
  });
}

export function startSsh(destination: string, words: readonly string[]): Ssh {
  const [program, args] = sshCommand(destination, words);
  // Ctrl-C is this process's affair: what was begun there is done to its end.
  return spawn(program, args, { stdio: ['pipe', 'pipe', 'pipe'], detached: true });
}

const ownAddresses = new Map<string, string | null>();

/**
 * The address of `destination`, if that is this machine and this process is root; else null. It may wait for a name
 * server, so it is for commands and not for daemons. Errors: USAGE.
 */
export function ownAddressAt(destination: string): string | null {
  if (process.geteuid?.() !== 0) return null;
  if (!ownAddresses.has(destination))
    ownAddresses.set(destination, ownAddressOf(destination, printedBy(...sshTo(destination, ['-G']))));
  return ownAddresses.get(destination) ?? null;
}

/** Runs `words` on this machine as sshd would for a connection to `address`. */
export function startHere(address: string, words: readonly string[]): Ssh {
  const env = { ...process.env, SSH_CONNECTION: `${address} 0 ${address} ${defaultSshPort}` };
  return spawn('sh', ['-c', 'exec "$@"', 'sh', ...words], { stdio: 'pipe', detached: true, cwd: '/', env });
}

/** As `startSsh`, but without ssh if the destination is this machine. For commands. */
export function startOn(destination: string, words: readonly string[]): Ssh {
  const address = ownAddressAt(destination);
  return address === null ? startSsh(destination, words) : startHere(address, words);
}

export const serveWords = ['falcon-host', 'serve'] as const;

/** A command's session with a host, which may be this machine. */
export function sessionWith(destination: string): SshSession {
  return new SshSession(destination, () => startOn(destination, serveWords));
}

/** As `startSsh`, and as the user that logs in. */
export function startSshAsUser(destination: string, words: readonly string[]): Ssh {
  const [program, args] = sshTo(destination, options);
  return spawn(program, [...args, words.map(quoted).join(' ')], { stdio: 'pipe', detached: true });
}

/** Runs a `falcon` command there, whose output is this process's; returns its exit code. Errors: HOST_UNREACHABLE. */
export function runThere(destination: string, words: readonly string[]): Promise<number> {
  const [program, args] = sshCommand(destination, ['falcon', ...words]);
  const child = spawn(program, args, { stdio: ['ignore', 'inherit', 'inherit'] });
  return new Promise((resolve, reject) => {
    child.once('error', (error) =>
      reject(new FalconError('HOST_UNREACHABLE', messageOf(error), { cause: error })),
    );
    child.once('close', (code) => {
      if (code === 255 || code === notFound || code === null) reject(endOfSsh(destination, code, ''));
      else resolve(code);
    });
  });
}

/** Runs a command there, and resolves when it has done its work. Errors: HOST_UNREACHABLE, HOST_COMMAND_FAILED. */
export function commandThere(
  destination: string,
  words: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  if (signal.aborted) return Promise.reject(new FalconError('LEADERSHIP_LOST', 'nothing is done any more'));
  const child = startSsh(destination, words);
  child.stdin.end();
  child.stdout.resume();
  const said = keepTail(child.stderr);
  const stop = (): void => void child.kill();
  signal.addEventListener('abort', stop, { once: true });
  return new Promise((resolve, reject) => {
    child.once('error', (error) =>
      reject(new FalconError('HOST_UNREACHABLE', messageOf(error), { cause: error })),
    );
    child.once('close', (code) => {
      signal.removeEventListener('abort', stop);
      if (code === 0) resolve();
      else if (code === 255 || code === notFound) reject(endOfSsh(destination, code, said()));
      else
        reject(
          new FalconError(
            'HOST_COMMAND_FAILED',
            `${destination}: ${lastLine(said()) || `exit code ${code}`}`,
          ),
        );
    });
  });
}

function lastLine(text: string): string {
  return text.trim().split('\n').at(-1) ?? '';
}

/** The error that ssh's end stands for; `said`: what came on its standard error. */
export function endOfSsh(destination: string, code: number | null, said: string): FalconError {
  if (code === notFound)
    return new FalconError('HOST_UNREACHABLE', `${destination} has no falcon-host: install Falcon's package`);
  return new FalconError('HOST_UNREACHABLE', `${destination}: ${lastLine(said) || `ssh ended with ${code}`}`);
}

/** A login script may leave its last line unterminated, so the first reply can begin anywhere in a line. */
const firstReply = /\{"id":\d+,"(?:result|error)":.*/s;

interface Waiting {
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: FalconError) => void;
  readonly timer: NodeJS.Timeout;
}

/** One for all requests of a command. It is opened by the first, and ends with this process. */
export class SshSession {
  readonly destination: string;
  private readonly waiting = new Map<number, Waiting>();
  private readonly start: () => Ssh;
  private child: Ssh | null = null;
  private next = 1;
  /** Since it was opened last. */
  hasAnswered = false;
  /** For a caller that polls: after the host has denied the login, requests fail for so long without another attempt. */
  deniedMs = 0;
  private denial: { readonly error: FalconError; readonly until: number } | null = null;

  /** `start`: another way to run `falcon-host serve`. */
  constructor(destination: string, start = (): Ssh => startSsh(destination, serveWords)) {
    this.destination = destination;
    this.start = start;
  }

  /** `signal`: aborts the request, but not the session. */
  async request<Method extends HostMethod>(
    method: Method,
    params: HostInput<Method>,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<HostResult<Method>> {
    return (await this.exchange(method, params, timeoutMs, signal)) as HostResult<Method>;
  }

  private exchange(
    method: string,
    params: unknown,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<unknown> {
    if (this.denial !== null && monotonicMs() < this.denial.until) return Promise.reject(this.denial.error);
    const child = (this.child ??= this.open());
    const id = this.next++;
    signal?.addEventListener('abort', () => this.settle(id, asFalconError(signal.reason)), { once: true });
    return new Promise((resolve, reject) => {
      const timer = setTimeout(
        () => this.settle(id, new FalconError('DAEMON_TIMEOUT', `${this.destination}, ${timeoutMs} ms`)),
        timeoutMs + bounds.sshConnectMs,
      );
      this.waiting.set(id, { resolve, reject, timer });
      hold(child, true);
      child.stdin.write(formatLine({ id, method, params }));
    });
  }

  /** Ends the session; what it was asked for fails. The next request opens another one. */
  close(): void {
    const { child } = this;
    this.end(new FalconError('HOST_UNREACHABLE', `${this.destination}: the session was aborted`));
    child?.kill();
  }

  private open(): Ssh {
    this.hasAnswered = false;
    const child = this.start();
    const splitter = new LineSplitter();
    const said = keepTail(child.stderr);
    let wrong: string | null = null;
    // The last line that the login shell has printed; null once replies have begun.
    let greeting: string | null = '';
    child.stdout.on('data', (chunk: Buffer) => {
      try {
        for (const line of splitter.take(chunk)) {
          const reply = greeting === null ? line : firstReply.exec(line)?.[0];
          greeting = reply === undefined ? line.slice(0, bounds.logLineMaxChars) : null;
          if (reply !== undefined) this.take(reply);
        }
      } catch (error) {
        // After garbage between replies, nothing that follows can be trusted to be one.
        wrong = `${this.destination} sent an invalid response (${messageOf(error)})`;
        child.kill();
      }
    });
    // A write to what has ended is answered by its end.
    child.stdin.on('error', () => undefined);
    // An abandoned process has already been replaced.
    const end = (error: FalconError): void => {
      if (this.child === child) this.end(error);
    };
    child.once('error', (error) =>
      end(new FalconError('HOST_UNREACHABLE', messageOf(error), { cause: error })),
    );
    child.once('close', (code) =>
      end(endOfSsh(this.destination, code, wrong ?? `${greeting ?? ''}\n${said()}`)),
    );
    return child;
  }

  private take(line: string): void {
    const reply = parseReply(line);
    this.hasAnswered = true;
    if (typeof reply.id !== 'number') throw new FalconError('REQUEST_INVALID', 'a reply to nothing');
    if ('error' in reply) this.settle(reply.id, errorFrom(reply.error));
    else this.settle(reply.id, null, reply.result);
  }

  private settle(id: number, error: FalconError | null, result?: unknown): void {
    const one = this.waiting.get(id);
    if (one === undefined) return;
    this.waiting.delete(id);
    clearTimeout(one.timer);
    if (this.waiting.size === 0 && this.child !== null) hold(this.child, false);
    if (error === null) one.resolve(result);
    else one.reject(error);
  }

  /** The next request reconnects. */
  private end(error: FalconError): void {
    this.child = null;
    if (!this.hasAnswered && isDenial(error.message))
      this.denial = { error, until: monotonicMs() + this.deniedMs };
    for (const id of [...this.waiting.keys()]) this.settle(id, error);
  }
}

/** OpenSSH and sudo print these only once the host has answered. */
export function isDenial(message: string): boolean {
  return /permission denied|host key|authentication failures|sudo: |has no falcon-host/i.test(message);
}

/** Whether this process waits for the session before it ends. */
function hold(child: Ssh, held: boolean): void {
  for (const one of [child, child.stdin, child.stdout, child.stderr])
    if (one === child || one instanceof Socket) (one as Socket)[held ? 'ref' : 'unref']();
}

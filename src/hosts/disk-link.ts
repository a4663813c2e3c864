/**
 * Calls the methods of a `DiskSession` in `falcon-host disks`, on this machine or over ssh. Each message is its length
 * and a MessagePack value. A marker precedes the replies, since a login shell may print something.
 */
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import type { Readable, Writable } from 'node:stream';

import { pack, unpack } from 'msgpackr';

import type { NodeConfig } from '../api/config/config.js';
import type { ClusterPlace } from '../api/directory/cluster.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, exitCodes, FalconError, messageOf, remoteError } from '../lib/errors.js';
import { keepTail } from '../lib/processes.js';
import { repositoryRoot } from '../lib/root.js';
import { Serial } from '../lib/serial.js';
import { monotonicMs } from '../lib/time.js';
import type { DiskSession } from './disk-session.js';
import { endOfSsh, startOn } from './ssh.js';
import type { Ssh } from './ssh.js';

type Method = keyof DiskSession;
/** null: a keep-alive. */
type Call = { readonly method: Method; readonly args: readonly unknown[] } | null;
type Reply = { readonly result: unknown } | { readonly code: string; readonly message: string };

const marker = Buffer.from('\nfalcon-disk-session 1\n');
const lengthBytes = 4;

/** Returns the size of the message. */
function send(sink: Writable, message: Call | Reply): number {
  const [header, body] = [Buffer.alloc(lengthBytes), pack(message)];
  header.writeUInt32LE(body.length);
  sink.write(Buffer.concat([header, body]));
  return body.length;
}

/** `after`: all up to these bytes is skipped. */
async function* messagesOf<Message>(source: Readable, after?: Buffer): AsyncGenerator<Message> {
  let [parts, bytes, needed, awaited] = [[] as Buffer[], 0, lengthBytes, after];
  for await (const chunk of source as AsyncIterable<Buffer>) {
    parts.push(chunk);
    if ((bytes += chunk.length) < needed) continue;
    let held = Buffer.concat(parts);
    if (awaited !== undefined) {
      if (!held.includes(awaited)) continue;
      held = held.subarray(held.indexOf(awaited) + awaited.length);
      awaited = undefined;
    }
    for (;;) {
      needed = lengthBytes + (held.length < lengthBytes ? 0 : held.readUInt32LE(0));
      if (held.length < needed) break;
      yield unpack(held.subarray(lengthBytes, needed)) as Message;
      held = held.subarray(needed);
    }
    [parts, bytes] = [[held], held.length];
  }
}

/** Until the command closes its end, or falls silent. Then it ends the session. Errors: those of `DiskSession.end`. */
export async function serveDiskSession(
  session: DiskSession,
  input: Readable,
  output: Writable,
): Promise<void> {
  let idleSince = monotonicMs();
  const watch = setInterval(() => {
    if (monotonicMs() - idleSince > bounds.diskSessionSilenceMs) input.destroy();
  }, bounds.sshAliveMs);
  output.write(marker);
  try {
    for await (const call of messagesOf<Call>(input)) {
      idleSince = Infinity;
      if (call !== null) send(output, await answer(session, call));
      idleSince = monotonicMs();
    }
  } finally {
    clearInterval(watch);
    await session.end();
  }
}

async function answer(session: DiskSession, { method, args }: NonNullable<Call>): Promise<Reply> {
  try {
    const called = session[method].bind(session) as (...args: readonly unknown[]) => unknown;
    return { result: await called(...args) };
  } catch (error) {
    const { code, message } = asFalconError(error);
    return { code, message };
  }
}

export class DiskLink {
  readonly node: NodeConfig;
  private readonly child: Ssh;
  private readonly replies: AsyncGenerator<Reply>;
  private readonly ended: Promise<FalconError>;
  private readonly calls = new Serial();
  private readonly heartbeat: NodeJS.Timeout;
  private sentBytes = 0;
  private failure: FalconError | null = null;

  constructor({ directory, config }: ClusterPlace, node: NodeConfig) {
    const program = join(repositoryRoot, 'dist/src/hosts/main.js');
    // Detached, so that no signal for the command keeps the replica from resuming.
    const child =
      node.ssh === null
        ? spawn(process.execPath, [program, 'disks', directory, node.name], { detached: true })
        : startOn(node.ssh, ['falcon-host', 'disks', config.cluster]);
    const stderr = keepTail(child.stderr);
    child.stdin.on('error', () => undefined);
    this.node = node;
    this.child = child;
    this.replies = messagesOf(child.stdout, marker);
    this.ended = new Promise((resolve) => {
      child.once('error', (error) => resolve(new FalconError('HOST_UNREACHABLE', messageOf(error))));
      child.once('close', (code) => resolve(whyEnded(node.ssh ?? 'this machine', code, stderr())));
    });
    this.heartbeat = setInterval(() => send(child.stdin, null), bounds.sshAliveMs).unref();
  }

  /** Errors: those of the method, HOST_UNREACHABLE, VERSION_MISMATCH. */
  call<Name extends Method>(
    method: Name,
    ...args: Parameters<DiskSession[Name]>
  ): Promise<Awaited<ReturnType<DiskSession[Name]>>> {
    const exchange = async (): Promise<unknown> => {
      if (this.failure !== null) throw this.failure;
      this.sentBytes += send(this.child.stdin, { method, args });
      const reply = await this.nextReply(method === 'commit' ? this.sentBytes : 0);
      if ('result' in reply) return reply.result;
      throw this.named(remoteError(reply.code, reply.message));
    };
    return this.calls.run(exchange) as Promise<Awaited<ReturnType<DiskSession[Name]>>>;
  }

  /** Ends the session, and waits until its replica has resumed. Errors: as for `call`. */
  async close(): Promise<void> {
    try {
      await this.call('end');
    } finally {
      this.disconnect();
    }
  }

  /** A host whose storage hangs must not keep the VM off. `bytes`: what the call writes there. */
  private async nextReply(bytes: number): Promise<Reply> {
    const timeoutMs = bounds.diskSessionCallMs + Math.ceil(bytes / bounds.diskUpdateMinBytesPerMs);
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<FalconError>((resolve) => {
      const silent = new FalconError('HOST_UNREACHABLE', `no response within ${timeoutMs} ms`);
      timer = setTimeout(() => resolve(silent), timeoutMs);
    });
    const next = this.replies.next().then(
      (step) => (step.done === true ? this.ended : step.value),
      (error: unknown) => new FalconError('HOST_UNREACHABLE', messageOf(error), { cause: error }),
    );
    const reply = await Promise.race([next, late]);
    clearTimeout(timer);
    if (!(reply instanceof FalconError)) return reply;
    this.disconnect();
    throw (this.failure = this.named(reply));
  }

  private named({ code, detail }: FalconError): FalconError {
    return new FalconError(code, `${this.node.name}: ${detail}`, { node: this.node.name });
  }

  /** The other process is not signalled: it may have to resume its replica. */
  private disconnect(): void {
    const { child } = this;
    clearInterval(this.heartbeat);
    for (const stream of [child.stdin, child.stdout, child.stderr]) stream.destroy();
    child.unref();
  }
}

function whyEnded(destination: string, code: number | null, stderr: string): FalconError {
  if (code === exitCodes.usage && stderr.includes('see falcon-host --help'))
    return new FalconError('VERSION_MISMATCH', `Falcon on ${destination} is too old for this; upgrade it`);
  const [, name, message = ''] = /^falcon-host: ([A-Z_]+): (.*)$/m.exec(stderr) ?? [];
  return name === undefined ? endOfSsh(destination, code, stderr) : remoteError(name, message);
}

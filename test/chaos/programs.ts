/** Child processes of a chaos run. None blocks the event loop, which times the clients' requests. */
import { type ChildProcessWithoutNullStreams, execFile, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';

import { keepTail } from '../../src/lib/processes.js';
import { limits } from './limits.js';

export type Argv = readonly [program: string, ...args: string[]];

export interface Result {
  /** null: it timed out, was killed, or did not start. */
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

export function execute([program, ...args]: Argv, timeout: number = limits.commandMs): Promise<Result> {
  return new Promise((resolve) => {
    const options = { timeout, maxBuffer: limits.outputBytes, killSignal: 'SIGKILL' } as const;
    const child = execFile(program, args, options, (error, stdout, stderr) => {
      if (error === null) resolve({ status: 0, stdout, stderr });
      else if (typeof error.code === 'number') resolve({ status: error.code, stdout, stderr });
      else resolve({ status: null, stdout, stderr: error.message });
    });
    child.stdin?.end();
  });
}

/** The output of a program that must succeed. */
export async function outputOf(argv: Argv, timeoutMs?: number): Promise<string> {
  const { status, stdout, stderr } = await execute(argv, timeoutMs);
  if (status !== 0) throw new Error(`${argv.join(' ')} exited with ${status}: ${stderr.trim()}`);
  return stdout.trim();
}

/** A client program that holds one connection, and answers each line with one line. */
export class Session {
  private readonly child: ChildProcessWithoutNullStreams;
  private readonly lines: AsyncIterator<string, undefined>;
  private readonly stderr: () => string;
  private readonly exited: Promise<unknown>;
  private failure: string | null = null;

  constructor([program, ...args]: Argv) {
    // Detached, so that ctrl-C does not look like a broken connection.
    this.child = spawn(program, args, { detached: true });
    this.exited = new Promise((resolve) => this.child.once('close', resolve));
    this.child.once('error', (error) => (this.failure = error.message));
    // The end of its output reports that the client has gone.
    this.child.stdin.on('error', () => undefined);
    this.stderr = keepTail(this.child.stderr);
    this.lines = createInterface({ input: this.child.stdout })[Symbol.asyncIterator]();
  }

  send(line: string): void {
    this.child.stdin.write(`${line}\n`);
  }

  request(line: string): Promise<string> {
    this.send(line);
    return this.inTime(this.response());
  }

  /** Ends the client if a response takes too long from now on. */
  inTime(response: Promise<string>): Promise<string> {
    const timer = setTimeout(() => {
      this.failure = `no response for ${limits.responseMs} ms`;
      this.child.kill('SIGKILL');
    }, limits.responseMs);
    return response.finally(() => clearTimeout(timer));
  }

  /** The next line, however long that takes. */
  async response(): Promise<string> {
    const { value } = await this.lines.next();
    if (value !== undefined) return value;
    await this.close();
    throw new Error(`${this.failure ?? 'the client exited'}: ${this.stderr().trim()}`);
  }

  async close(): Promise<void> {
    this.child.kill('SIGKILL');
    await this.exited;
  }
}

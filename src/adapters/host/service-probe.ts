/**
 * Probes the VM's service as an ordinary client, so a probe is replicated like any other input. Only the
 * primary probes.
 */
import { connect } from 'node:net';

import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { runProgram } from '../../lib/job-program.js';
import type { SideJob } from '../../lib/side-job.js';

export interface ServiceProbeOptions {
  readonly probe: 'tcp' | 'http' | 'redis' | 'command';
  readonly address: string;
  readonly port: number;
  readonly path: string;
  readonly command: readonly string[] | null;
  readonly intervalMs: number;
  readonly timeoutMs: number;
  readonly migrationThreshold: number;
  /** Whether this replica serves clients. */
  readonly serves: () => boolean;
  /** `answered`: the service replied, but wrongly. */
  readonly failed: (detail: string, answered: boolean) => void;
  readonly recovered: () => void;
}

export class ServiceProbe {
  private readonly options: ServiceProbeOptions;
  private readonly job: SideJob;
  private failures = 0;

  constructor(job: SideJob, options: ServiceProbeOptions) {
    this.job = job;
    this.options = options;
  }

  start(): void {
    const { intervalMs, timeoutMs } = this.options;
    this.job.every(intervalMs, () => this.ask(), 2 * timeoutMs + bounds.jobStepMs);
  }

  private async ask(): Promise<void> {
    const { serves, migrationThreshold, failed, recovered } = this.options;
    if (!serves()) {
      this.failures = 0;
      return;
    }
    const trouble = await probe(this.job, this.options).catch((error: unknown) => messageOf(error));
    // The result is void if this replica stopped serving during the probe.
    if (!serves()) return;
    if (trouble === null) {
      this.failures = 0;
      recovered();
      return;
    }
    this.failures++;
    if (this.failures % migrationThreshold !== 0) return;
    // A program may have failed because this host does not reach the VM at all.
    const isReached =
      this.options.probe !== 'command' || (await talk({ ...this.options, probe: 'tcp' })) === null;
    failed(`${this.failures} probes in a row failed: ${trouble}`, isAnswer(trouble) && isReached);
  }
}

const wrongAnswer = 'it says ';

function isAnswer(trouble: string): boolean {
  return trouble.startsWith(wrongAnswer);
}

/** null: the service is healthy. */
export async function probe(job: SideJob, options: ServiceProbeOptions): Promise<string | null> {
  const { command, timeoutMs } = options;
  if (options.probe !== 'command') return talk(options);
  const failure = await runProgram(job, command ?? [], { limitMs: timeoutMs });
  // A command that could not start, or timed out, is not a wrong answer.
  return failure && `${failure.exited ? wrongAnswer : ''}${failure.detail.split('\n')[0]}`;
}

const questions = {
  tcp: () => '',
  http: ({ path, address }: ServiceProbeOptions) =>
    `GET ${path} HTTP/1.0\r\nHost: ${address}\r\nUser-Agent: falcon\r\n\r\n`,
  redis: () => 'PING\r\n',
} as const;

/** The prefix of a healthy service's answer. */
const answers = { tcp: /^/, http: /^HTTP\/1\.\d [1-4]\d\d /, redis: /^(\+PONG|-NOAUTH|-LOADING)/ } as const;

function talk(options: ServiceProbeOptions): Promise<string | null> {
  const { address, port, timeoutMs } = options;
  const kind = options.probe as keyof typeof questions;
  return new Promise((resolve) => {
    const socket = connect({ host: address, port });
    let said = '';
    const end = (trouble: string | null): void => {
      clearTimeout(timer);
      // A reset leaves nothing behind on either side.
      socket.resetAndDestroy();
      resolve(trouble);
    };
    const timer = setTimeout(() => end(`no answer within ${timeoutMs} ms`), timeoutMs);
    socket.on('error', (error) => end(messageOf(error)));
    socket.on('close', () => end('the connection was closed'));
    socket.once('connect', () => {
      if (kind === 'tcp') return end(null);
      socket.write(questions[kind](options));
    });
    socket.on('data', (chunk) => {
      said = (said + chunk.toString('latin1')).slice(0, bounds.guardProbeAnswerMaxBytes);
      if (answers[kind].test(said)) end(null);
      else if (said.includes('\n')) end(`${wrongAnswer}${JSON.stringify(said.split(/\r?\n/)[0])}`);
      else if (said.length === bounds.guardProbeAnswerMaxBytes) socket.pause();
    });
  });
}

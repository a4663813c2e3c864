/** A host's part in the test whether members reach each other's ports. Their daemons need not run. */
import { connect, createServer, type Server } from 'node:net';

import { bounds } from '../lib/bounds.js';
import { errnoOf, messageOf } from '../lib/errors.js';

export const portProbeSteps = ['listen', 'dial', 'close'] as const;

export interface PortProbeStep {
  readonly step: (typeof portProbeSteps)[number];
  readonly address: string;
  readonly port: number;
  /** With `dial`: the source address. Absent: routing chooses. */
  readonly from?: string | undefined;
}

const listeners = new Map<string, Server>();

/** Returns why it has failed; null: it has not. The caller skips `listen` where its daemon listens. */
export function runPortProbeStep({ step, address, port, from }: PortProbeStep): Promise<string | null> {
  if (step === 'dial') return dial(address, port, from);
  const name = `${address}:${port}`;
  listeners.get(name)?.close();
  listeners.delete(name);
  if (step === 'close') return Promise.resolve(null);
  const server = createServer((socket) => socket.destroy()).unref();
  listeners.set(name, server);
  return new Promise((resolve) => {
    server.on('error', (error) => resolve(whyNotListening(error, address, port)));
    server.listen({ host: address, port, signal: AbortSignal.timeout(bounds.portListenMs) }, () =>
      resolve(null),
    );
  });
}

function whyNotListening(error: Error, address: string, port: number): string {
  if (errnoOf(error) === 'EADDRINUSE') return `has another program on port ${port} of ${address}`;
  return errnoOf(error) === 'EADDRNOTAVAIL' ? `has no address ${address}` : messageOf(error);
}

function dial(host: string, port: number, from?: string): Promise<string | null> {
  return new Promise((resolve) => {
    const socket = connect({
      host,
      port,
      timeout: bounds.portDialMs,
      ...(from !== undefined && { localAddress: from }),
    });
    const end = (why: string | null): void => {
      socket.destroy();
      resolve(why);
    };
    socket.once('connect', () => end(null));
    socket.once('timeout', () => end(`no answer in ${bounds.portDialMs / 1000} s`));
    socket.once('error', (error) => end(errnoOf(error) ?? messageOf(error)));
  });
}

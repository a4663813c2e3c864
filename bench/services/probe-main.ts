/**
 * A client in the clients' namespace, driven by probe.ts: `probe-main.js SERVICE PORT`.
 * It reads one command a line, answers each with a number, and exits if a command fails.
 */
import { connect, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { connect as connectTls } from 'node:tls';

import { monotonicMs, sleep } from '../../src/lib/time.js';
import { address, limits } from './constants.js';
import { dialogues, type Exchange, type ServiceName } from './dialogues.js';

const service = process.argv[2] as ServiceName;
const target = { host: address, port: Number(process.argv[3]) };
const { login, ping } = dialogues[service];
const openedAtOnce = 16;

async function request(socket: Socket, exchange: Exchange): Promise<void> {
  socket.write(exchange.request, 'latin1');
  let response = '';
  for await (const chunk of socket.iterator({ destroyOnReturn: false })) {
    response += (chunk as Buffer).toString('latin1');
    if (exchange.isComplete(response)) return;
  }
  throw new Error(`${service} closed the connection`);
}

async function open(timeoutMs: number): Promise<Socket> {
  // The guest's certificate is self-signed.
  const socket = service === 'https' ? connectTls({ ...target, rejectUnauthorized: false }) : connect(target);
  // The next request, or the count of idle connections, reports the error.
  socket.setNoDelay().on('error', () => undefined);
  socket.setTimeout(timeoutMs, () => socket.destroy(new Error(`${service} does not respond`)));
  for (const exchange of [...login, ping]) await request(socket, exchange);
  return socket.setTimeout(0);
}

async function awaitService(): Promise<number> {
  const started = monotonicMs();
  for (;;) {
    try {
      (await open(limits.connectMs)).destroy();
      return monotonicMs() - started;
    } catch (error) {
      if (monotonicMs() - started > limits.readyMs) throw error;
      await sleep(limits.retryMs);
    }
  }
}

const idle: Socket[] = [];

async function hold(count: number): Promise<number> {
  while (idle.length < count) {
    const length = Math.min(openedAtOnce, count - idle.length);
    const opened = await Promise.all(Array.from({ length }, () => open(limits.outageMs)));
    idle.push(...opened.map((socket) => socket.resume()));
  }
  return idle.filter((socket) => !socket.destroyed).length;
}

let intervalMs = 0;
let pinging: Promise<never> | null = null;
let reportGap: ((ms: number) => void) | null = null;

async function keepPinging(): Promise<never> {
  const socket = await open(limits.outageMs);
  let last = monotonicMs();
  let longestMs = 0;
  for (;;) {
    const sentAt = monotonicMs();
    await request(socket, ping);
    const now = monotonicMs();
    longestMs = Math.max(longestMs, now - last);
    last = now;
    if (reportGap !== null) {
      reportGap(longestMs);
      reportGap = null;
      longestMs = 0;
    }
    await sleep(Math.max(limits.probePauseMs, sentAt + intervalMs - now));
  }
}

function nextGap(): Promise<number> {
  pinging ??= keepPinging();
  return Promise.race([pinging, new Promise<number>((resolve) => (reportGap = resolve))]);
}

function perform(command: string): Promise<number> {
  if (command === 'ready') return awaitService();
  const [verb, count] = command.split(' ');
  if (verb === 'pace') intervalMs = 1000 / Number(count);
  return verb === 'hold' ? hold(Number(count)) : nextGap();
}

process.stdin.once('end', () => process.exit());
process.stdout.write('0\n');
for await (const line of createInterface({ input: process.stdin }))
  process.stdout.write(`${await perform(line)}\n`);

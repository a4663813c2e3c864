/**
 * `many-clients.js HOST PORT COUNT` keeps so many connections to Redis. `opened` prints how many are open so far.
 * Any other line sends a PING on each, and prints how many answer.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { createInterface } from 'node:readline';

const [host, port, count] = process.argv.slice(2);
/** So many connect, or wait for an answer, at a time. */
const width = 200;
const sockets: Socket[] = [];
let opened = 0;

async function forEach(work: (index: number) => Promise<void>): Promise<void> {
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < Number(count)) await work(next++);
  };
  await Promise.all(Array.from({ length: width }, worker));
}

async function ping(): Promise<number> {
  let answers = 0;
  await forEach(async (index) => {
    const socket = sockets[index]!;
    if (socket.destroyed) return;
    socket.write('PING\r\n');
    const [bytes] = (await once(socket, 'data').catch(() => [])) as unknown[];
    if (String(bytes) === '+PONG\r\n') answers++;
  });
  return answers;
}

const allOpen = forEach(async (index) => {
  sockets[index] = connect(Number(port), host).on('error', () => undefined);
  await once(sockets[index], 'connect');
  opened++;
});

for await (const line of createInterface({ input: process.stdin }))
  process.stdout.write(`${line === 'opened' ? opened : await allOpen.then(ping)}\n`);

/**
 * A client that wants the VM for itself, run in the client's namespace:
 *   node siege.js HOST PORT BURST COUNT OTHER
 * Opens BURST connections at once, asks once on each, and ends them. Then it opens COUNT, one after the other, and keeps all of
 * them busy, so that none counts as idle; and a client with the address OTHER comes. Prints one JSON object: how many of the
 * burst were answered, and what the other client was.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';

const [host = '', port = '', burst = '', count = '', other = ''] = process.argv.slice(2);
const patienceMs = 60_000;
const restMs = 2000;

async function ask(socket: Socket): Promise<string> {
  socket.write('PING\r\n');
  const [answer] = (await once(socket, 'data')) as [Buffer];
  return answer.toString().trim();
}

async function open(localAddress?: string): Promise<Socket> {
  const socket = connect({
    host,
    port: Number(port),
    ...(localAddress === undefined ? {} : { localAddress }),
  });
  socket.on('error', () => undefined);
  await Promise.race([
    once(socket, 'connect'),
    once(socket, 'close').then(() => Promise.reject(new Error('refused'))),
  ]);
  return socket;
}

const timer = setTimeout(() => process.exit(1), patienceMs);
const asked = Array.from({ length: Number(burst) }, async () => {
  const socket = await open();
  await ask(socket);
  return socket;
});
const came = (await Promise.allSettled(asked)).flatMap((one) =>
  one.status === 'fulfilled' ? [one.value] : [],
);
clearTimeout(timer);
for (const socket of came) socket.destroy();
await new Promise((resolve) => setTimeout(resolve, restMs));

const sockets: Socket[] = [];
for (let i = 0; i < Number(count); i++) {
  const socket = await open();
  await ask(socket);
  sockets.push(socket);
}
const busy = setInterval(
  () => sockets.forEach((socket) => socket.writable && socket.write('PING\r\n')),
  1000,
);
await new Promise((resolve) => setTimeout(resolve, restMs));
const answer = await open(other).then(ask, (error: unknown) => String(error));
clearInterval(busy);
console.log(JSON.stringify({ answered: came.length, answer }));
process.exit(0);

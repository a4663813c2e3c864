/** `many-clients.js HOST COUNT` keeps so many connections to Redis. For each line it prints how many of them answer a PING. */
import { once } from 'node:events';
import { connect } from 'node:net';
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';

const [host, count] = process.argv.slice(2);
const sockets: Socket[] = [];
for (let i = 0; i < Number(count); i++) {
  sockets.push(connect(6379, host).on('error', () => undefined));
  await once(sockets[i]!, 'connect');
}

function answers(socket: Socket): Promise<boolean> {
  if (socket.destroyed) return Promise.resolve(false);
  socket.write('PING\r\n');
  return once(socket, 'data').then(
    ([bytes]) => String(bytes) === '+PONG\r\n',
    () => false,
  );
}

createInterface({ input: process.stdin }).on('line', () => {
  void Promise.all(sockets.map(answers)).then((all) =>
    process.stdout.write(`${all.filter(Boolean).length}\n`),
  );
});

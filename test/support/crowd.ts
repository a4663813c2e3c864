/**
 * More clients than a VM has room for, run in the client's namespace:
 *   node crowd.js HOST PORT COUNT IDLE_MS
 * Opens COUNT connections one after the other, lets them rest for so long, and opens one more. Prints one JSON object:
 * how many of the first were ended, and what the last one was answered.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';

const [host = '', port = '', count = '', idleMs = ''] = process.argv.slice(2);

async function ask(socket: Socket): Promise<string> {
  socket.write('PING\r\n');
  const [answer] = (await once(socket, 'data')) as [Buffer];
  return answer.toString().trim();
}

async function open(): Promise<Socket> {
  const socket = connect(Number(port), host);
  await once(socket, 'connect');
  return socket;
}

let ended = 0;
const sockets: Socket[] = [];
for (let i = 0; i < Number(count); i++) {
  const socket = await open();
  await ask(socket);
  socket.on('error', () => ended++);
  sockets.push(socket);
}
await new Promise((resolve) => setTimeout(resolve, Number(idleMs)));
const last = await open();
const answer = await ask(last);
await new Promise((resolve) => setTimeout(resolve, 200));
for (const socket of [...sockets, last]) socket.destroy();
console.log(JSON.stringify({ ended, answer }));

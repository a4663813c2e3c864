/**
 * One end of a bulk transfer: `bulk.js send|receive PORT [HOST]`. Without a host it listens. Each line prints how many bytes have moved.
 *
 * send:    random bytes, as fast as they are taken; as an HTTP server if it listens. `end` stops, and prints their SHA-256.
 * receive: the output of `seq`, slowly. `end` reads up to the end, and prints `intact` or the first wrong number.
 */
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { createInterface } from 'node:readline';

const [role, port, host] = process.argv.slice(2);
const bytesPerMs = 50;
const hash = createHash('sha256');
let moved = 0;
let ending = false;
let verdict = 'intact';
let ended: Promise<unknown> = Promise.resolve();

function send(socket: Socket): void {
  const fill = (): void => {
    for (let room = true; room;) {
      if (ending) return void socket.end();
      const block = randomBytes(65_536);
      hash.update(block);
      moved += block.length;
      room = socket.write(block);
    }
  };
  socket.on('drain', fill);
  if (host !== undefined) return fill();
  socket.once('data', () => {
    socket.write('HTTP/1.0 200 OK\r\n\r\n');
    fill();
  });
}

function receive(socket: Socket): void {
  let [expected, rest] = [1, ''];
  ended = once(socket, 'end');
  socket.on('data', (bytes) => {
    const lines = (rest + bytes.toString()).split('\n');
    rest = lines.pop()!;
    for (const line of lines) if (line !== String(expected++) && verdict === 'intact') verdict = line;
    moved += bytes.length;
    if (ending) return;
    socket.pause();
    setTimeout(() => socket.resume(), bytes.length / bytesPerMs);
  });
}

const serve = role === 'send' ? send : receive;
if (host === undefined) createServer(serve).listen(Number(port));
else serve(connect(Number(port), host));

for await (const line of createInterface({ input: process.stdin })) {
  ending = line === 'end';
  if (ending) await ended;
  process.stdout.write(`${!ending ? moved : role === 'send' ? hash.digest('hex') : verdict}\n`);
}

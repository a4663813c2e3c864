/** Sends one HTTP client random bytes as fast as it takes them. `sent` prints their count; `end` stops, and prints their SHA-256. */
import { createHash, randomBytes } from 'node:crypto';
import { createServer } from 'node:net';
import { createInterface } from 'node:readline';

const hash = createHash('sha256');
let sent = 0;
let ending = false;

createServer((socket) => {
  const send = (): void => {
    for (let room = true; room;) {
      if (ending) return void socket.end();
      const block = randomBytes(65_536);
      hash.update(block);
      sent += block.length;
      room = socket.write(block);
    }
  };
  socket.on('drain', send).once('data', () => {
    socket.write('HTTP/1.0 200 OK\r\n\r\n');
    send();
  });
}).listen(8000);

for await (const line of createInterface({ input: process.stdin })) {
  ending = line === 'end';
  process.stdout.write(`${ending ? hash.digest('hex') : sent}\n`);
}

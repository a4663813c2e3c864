/**
 * `echo.js PORT` is an echo server; it repeats each line of its input, too.
 * `echo.js PORT HOST` sends numbers over one connection, and exits on a wrong echo. For each line of its input it waits for the next
 * echo, and prints the longest wait since the last line, in ms.
 */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

const [port, host] = process.argv.slice(2);
const everyMs = 100;

if (host === undefined) {
  createServer((socket) => socket.on('error', () => undefined).pipe(socket)).listen(Number(port), () =>
    process.stdin.pipe(process.stdout),
  );
} else {
  const socket = connect({ port: Number(port), host, noDelay: true }).on('close', () => process.exit(1));
  const echoes = createInterface({ input: socket });
  let [asked, longestMs] = [0, 0];
  createInterface({ input: process.stdin }).on('line', () => asked++);
  for (let number = 0; ; number++) {
    const [answers, sentAt] = [asked, performance.now()];
    socket.write(`${number}\n`);
    const [echo] = (await once(echoes, 'line')) as [string];
    if (echo !== String(number)) throw new Error(`${number} is echoed as ${echo}`);
    longestMs = Math.max(longestMs, performance.now() - sentAt);
    if (answers > 0) {
      process.stdout.write(`${Math.round(longestMs)}\n`);
      [asked, longestMs] = [asked - 1, 0];
    }
    await sleep(everyMs);
  }
}

/** The baseline of bench-bulk, a plain TCP copy: `copy.js receive|send ADDRESS`. Each end prints one line of JSON when it is done. */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';

export interface Copied {
  readonly bytes: number;
  readonly ms: number;
  readonly cpuMs: number;
}

const [port, pieces] = [7399, 4096];
const piece = Buffer.alloc(1 << 20, 1);
const [, , role, host = ''] = process.argv;

/** Returns what reports the time since this call. */
function measure(): () => void {
  const [begun, cpu] = [performance.now(), process.cpuUsage()];
  return () => {
    const { user, system } = process.cpuUsage(cpu);
    const copied: Copied = {
      bytes: pieces * piece.length,
      ms: performance.now() - begun,
      cpuMs: (user + system) / 1000,
    };
    process.stdout.write(`${JSON.stringify(copied)}\n`);
  };
}

if (role === 'send') {
  const server = createServer((socket) => {
    server.close();
    socket.once('close', measure());
    let left = pieces;
    const next = (): void => void (left-- > 0 ? socket.write(piece, next) : socket.end());
    next();
  });
  await once(server.listen(port, host), 'listening');
  process.stdout.write('listening\n');
} else {
  // Into one buffer, as a program in C would read.
  connect({ host, port, onread: { buffer: piece, callback: () => true } }).once('close', measure());
}

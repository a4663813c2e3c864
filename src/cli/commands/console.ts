import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { pipeline } from 'node:stream/promises';

import { openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError, formatError, messageOf } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { openConsole } from '../../operations/observe/console.js';
import type { Command, Output } from '../command.js';

/** Ctrl-] */
const escapeByte = 0x1d;

export const consoleCommand: Command = {
  name: 'console',
  summary: "attach to the VM's serial port or display",
  about:
    'Attaches this terminal to the first serial port of the VM. Ctrl-] detaches. With --vnc it serves the display on a\n' +
    'Unix socket that only you can open, until Ctrl-C. Both follow the VM across failovers and reboots.',
  options: {
    vnc: { type: 'boolean', help: 'forward the display, keyboard and mouse to VNC viewers' },
    socket: { type: 'string', value: 'FILE', help: 'with --vnc: the socket to create [a temporary one]' },
  },
  async run(directory, options, output) {
    const socket = options.value('socket');
    if (socket !== null && !options.flag('vnc')) throw new FalconError('USAGE', '--socket needs --vnc');
    const place = openCluster(directory);
    await (options.flag('vnc') ? serveDisplay(place, socket, output) : attachTerminal(place, output));
    return exitCodes.ok;
  },
};

async function attachTerminal(place: OpenCluster, output: Output): Promise<void> {
  const { stdin, stdout } = process;
  const serial = await openConsole(place, 'serial', { say: (line) => output.say(`\n[falcon: ${line}]`) });
  using interrupt = new Interrupt();
  if (stdin.isTTY) {
    output.say('[falcon: Ctrl-] detaches]');
    stdin.setRawMode(true);
  }
  stdin.on('data', (chunk: Buffer) => {
    const escapeAt = chunk.indexOf(escapeByte);
    if (escapeAt >= 0) serial.end(chunk.subarray(0, escapeAt));
    else if (!serial.write(chunk)) stdin.pause();
    if (escapeAt >= 0) stdin.pause();
  });
  serial.on('drain', () => stdin.resume());
  using _ = onExit(() => {
    serial.destroy();
    if (stdin.isTTY) stdin.setRawMode(false);
    stdin.destroy();
  });
  await Promise.race([pipeline(serial, stdout, { end: false }), signalled(interrupt)]);
}

/** Also resolves when `interrupt` is disposed. */
function signalled(interrupt: Interrupt): Promise<void> {
  return interrupt.pause(2 ** 31 - 1);
}

async function serveDisplay(place: OpenCluster, given: string | null, output: Output): Promise<void> {
  if (given !== null && existsSync(given)) throw new FalconError('USAGE', `${given} exists`);
  // A VM without a display is refused here, where the operator sees it.
  (await openConsole(place, 'vnc', { say: () => undefined })).on('error', () => undefined).destroy();
  const folder = mkdtempSync(join(tmpdir(), 'falcon-vnc-'));
  const path = given === null ? join(folder, 'vnc.sock') : resolve(given);
  const viewers = new Set<Socket>();
  const server = createServer((viewer) => {
    viewers.add(viewer.on('error', () => viewer.destroy()).once('close', () => viewers.delete(viewer)));
    void serveViewer(place, viewer, output);
  });
  using interrupt = new Interrupt();
  using _ = onExit(() => {
    server.close();
    for (const viewer of viewers) viewer.destroy();
    rmSync(folder, { recursive: true, force: true });
  });
  await listenPrivately(server, path);
  output.out(path);
  output.say(`connect with: vncviewer ${path}`);
  await signalled(interrupt);
}

/** Whoever can open the socket controls the VM. Errors: USAGE. */
async function listenPrivately(server: ReturnType<typeof createServer>, path: string): Promise<void> {
  if (Buffer.byteLength(path) > bounds.socketPathMaxBytes)
    throw new FalconError('USAGE', `${path}: a socket's path has at most ${bounds.socketPathMaxBytes} bytes`);
  const umask = process.umask(0o177);
  try {
    await once(server.listen(path), 'listening');
  } catch (error) {
    throw new FalconError('USAGE', messageOf(error), { cause: error });
  } finally {
    process.umask(umask);
  }
}

async function serveViewer(place: OpenCluster, viewer: Socket, output: Output): Promise<void> {
  try {
    await pipeline(viewer, await openConsole(place, 'vnc', output), viewer);
  } catch (error) {
    // Anything else is a viewer that has closed its window.
    if (error instanceof FalconError) output.say(formatError(error));
    viewer.destroy();
  }
}

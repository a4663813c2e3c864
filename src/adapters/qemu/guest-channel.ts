/** The host's end of the virtio-serial port on which a guest reports that it is ready, or its agent answers. */
import { rmSync } from 'node:fs';
import { createServer } from 'node:net';
import type { Socket } from 'node:net';

import { bounds } from '../../lib/bounds.js';
import { inEngine, SideJob } from '../../lib/side-job.js';
import type { Warn } from '../../lib/side-job.js';
import { GuestAgent } from './guest-agent.js';

export interface GuestChannel {
  /** null: the guest has none, or QEMU has not connected yet. */
  readonly agent: GuestAgent | null;
  close(): void;
}

/** `hasAgent`: QEMU's guest agent is at the other end. `onReady` is called once. */
export function listenToGuest(
  path: string,
  hasAgent: boolean,
  onReady: () => void,
  warn: Warn,
): Promise<GuestChannel> {
  rmSync(path, { force: true });
  return new Promise((resolve, reject) => {
    let ready = false;
    const becomeReady = (): void => {
      if (!ready) inEngine(onReady);
      ready = true;
    };
    const sockets: Socket[] = [];
    const server = createServer({ highWaterMark: 1 }, (socket) => {
      const job = new SideJob(hasAgent ? 'guest agent' : 'readiness port', warn);
      const limits = { bytes: bounds.guestPortBytes, pieceBytes: bounds.guestPortPieceBytes };
      sockets.push(socket);
      socket.once('close', () => job.stop());
      if (!hasAgent) return job.read(socket, readyLineReader(becomeReady), limits);
      const agent = new GuestAgent(socket, becomeReady);
      channel.agent = agent;
      job.start(() => job.every(bounds.agentPingMs, () => agent.poll()));
      job.read(socket, (chunk) => agent.receive(chunk), limits);
    });
    const close = (): void => {
      server.close();
      // Throttled input must not outlive its guest.
      for (const socket of sockets) socket.destroy();
    };
    const channel = { agent: null as GuestAgent | null, close };
    server.on('error', reject);
    server.listen(path, () => resolve(channel));
  });
}

function readyLineReader(onReady: () => void): (chunk: Buffer) => void {
  const line = 'ready\n';
  let text = '';
  return (chunk) => {
    text = text.slice(-line.length) + chunk.toString('latin1');
    if (text.includes(line)) onReady();
  };
}

/** The host's end of the virtio-serial port on which a guest reports that it is ready, or its agent answers. */
import { rmSync } from 'node:fs';
import { createServer } from 'node:net';
import type { Socket } from 'node:net';

import { bounds } from '../../lib/bounds.js';
import { monotonicMs } from '../../lib/time.js';

export interface GuestChannel {
  /** Through the agent. Without one it does nothing. */
  askToShutDown(): void;
  close(): void;
}

/** `agent`: QEMU's guest agent is at the other end. `onReady` is called once. */
export function listenToGuest(path: string, agent: boolean, onReady: () => void): Promise<GuestChannel> {
  rmSync(path, { force: true });
  return new Promise((resolve, reject) => {
    let ready = false;
    let toAgent: Socket | null = null;
    let askAt = 0;
    const server = createServer((socket) => {
      let text = '';
      socket.on('error', () => socket.destroy());
      socket.on('data', (chunk) => {
        text = (text + chunk.toString('latin1')).slice(-64);
        if (ready || !text.includes(agent ? '"return"' : 'ready\n')) return;
        ready = true;
        onReady();
      });
      if (!agent) return;
      toAgent = socket;
      pingAgent(socket);
    });
    const channel: GuestChannel = {
      askToShutDown: () => {
        if (toAgent === null || monotonicMs() < askAt) return;
        askAt = monotonicMs() + bounds.agentShutdownMs;
        toAgent.write('{"execute":"guest-shutdown"}\n');
      },
      close: () => void server.close(),
    };
    server.once('error', reject);
    server.listen(path, () => resolve(channel));
  });
}

/** Until the socket ends, since the agent may restart. */
function pingAgent(socket: Socket): void {
  const ping = (): boolean => socket.write('{"execute":"guest-ping"}\n');
  const timer = setInterval(ping, bounds.agentPingMs);
  socket.once('close', () => clearInterval(timer));
}

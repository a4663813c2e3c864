/** The host's end of the virtio-serial port on which a guest reports that it is ready, or its agent answers. */
import { rmSync } from 'node:fs';
import { createServer } from 'node:net';

import { GuestAgent } from './guest-agent.js';

export interface GuestChannel {
  /** null: the guest has none, or QEMU has not connected yet. */
  readonly agent: GuestAgent | null;
  close(): void;
}

/** `hasAgent`: QEMU's guest agent is at the other end. `onReady` is called once. */
export function listenToGuest(path: string, hasAgent: boolean, onReady: () => void): Promise<GuestChannel> {
  rmSync(path, { force: true });
  return new Promise((resolve, reject) => {
    let ready = false;
    const becomeReady = (): void => {
      if (!ready) onReady();
      ready = true;
    };
    const server = createServer((socket) => {
      socket.on('error', () => socket.destroy());
      if (hasAgent) return void (channel.agent = new GuestAgent(socket, becomeReady));
      let text = '';
      socket.on('data', (chunk) => {
        text = (text + chunk.toString('latin1')).slice(-64);
        if (text.includes('ready\n')) becomeReady();
      });
    });
    const channel = { agent: null as GuestAgent | null, close: () => void server.close() };
    server.once('error', reject);
    server.listen(path, () => resolve(channel));
  });
}

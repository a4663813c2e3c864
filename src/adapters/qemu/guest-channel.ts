/** The host's end of the virtio-serial port on which a guest reports that it is ready, or its agent answers. */
import type { Duplex } from 'node:stream';

import { bounds } from '../../lib/bounds.js';
import { inEngine, SideJob, type Warn } from '../../lib/side-job.js';
import { GuestAgent } from './guest-agent.js';

export interface GuestChannel {
  /** null: the guest has none. */
  readonly agent: GuestAgent | null;
  close(): void;
}

/** `hasAgent`: QEMU's guest agent is at the other end. `onReady` is called once. */
export function listenToGuest(
  socket: Duplex,
  hasAgent: boolean,
  onReady: () => void,
  warn: Warn,
): GuestChannel {
  let ready = false;
  const becomeReady = (): void => {
    if (!ready) inEngine(onReady);
    ready = true;
  };
  const job = new SideJob(hasAgent ? 'guest agent' : 'readiness port', warn);
  const limits = { bytes: bounds.guestPortBytes, pieceBytes: bounds.guestPortPieceBytes };
  const agent = hasAgent ? new GuestAgent(socket, becomeReady) : null;
  socket.once('close', () => job.stop());
  if (agent !== null) job.start(() => job.every(bounds.agentPingMs, () => agent.poll()));
  job.read(socket, agent === null ? readyLineReader(becomeReady) : (chunk) => agent.receive(chunk), limits);
  // Throttled input must not outlive its guest.
  return { agent, close: () => void socket.destroy() };
}

function readyLineReader(onReady: () => void): (chunk: Buffer) => void {
  const line = 'ready\n';
  let text = '';
  return (chunk) => {
    text = text.slice(-line.length) + chunk.toString('latin1');
    if (text.includes(line)) onReady();
  };
}

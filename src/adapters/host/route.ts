/** Which of this host's addresses another machine would see. */
import { createSocket } from 'node:dgram';
import { isIPv6 } from 'node:net';

const discardPort = 9;

/** Asks the routing table, and sends nothing. null: there is no route. */
export function sourceAddressFor(destination: string): Promise<string | null> {
  const socket = createSocket(isIPv6(destination) ? 'udp6' : 'udp4');
  return new Promise((resolve) => {
    const end = (address: string | null): void => void socket.close(() => resolve(address));
    socket.once('error', () => end(null));
    socket.once('connect', () => end(socket.address().address));
    socket.connect(discardPort, destination);
  });
}

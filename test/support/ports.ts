/** TCP ports on the loopback interface for a test's own servers. */
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server } from 'node:net';

export async function occupy(port = 0): Promise<{ readonly server: Server; readonly port: number }> {
  const server = createServer().listen(port, '127.0.0.1');
  await once(server, 'listening');
  return { server, port: (server.address() as AddressInfo).port };
}

/** The first of `count` consecutive ports that are free now. They lie below those that the kernel gives to clients. */
export async function freePorts(count: number): Promise<number> {
  for (let first = 21_000 + (process.pid % 500) * 16; first < 32_000; first += count) {
    const taken = await Promise.allSettled(Array.from({ length: count }, (_unused, i) => occupy(first + i)));
    for (const one of taken) if (one.status === 'fulfilled') await once(one.value.server.close(), 'close');
    if (taken.every(({ status }) => status === 'fulfilled')) return first;
  }
  throw new Error('no free ports');
}

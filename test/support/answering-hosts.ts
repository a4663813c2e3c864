import { once } from 'node:events';
import { connect } from 'node:net';

import type { HostProvider } from '../../src/manager/providers.js';

// As docs/internals/fleet.md shows it.
export const answeringHosts: HostProvider = {
  // Resolves if the host is well, with what differs after each of its starts, if that is known.
  async health({ reach }, signal) {
    const [host = '', port] = reach.split(':');
    const socket = connect({ host, port: Number(port) });
    await once(socket, 'connect', { signal }).finally(() => socket.destroy());
    return null;
  },
  // What a neighbour sees of it; unknown is neither yes nor no.
  activity: () => Promise.resolve('unknown'),
};

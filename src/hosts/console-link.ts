/** The way to the console socket of a replica on another machine: `falcon-host console` there, over ssh. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { Duplex } from 'node:stream';

import { nodePaths } from '../api/directory/cluster.js';
import { errorReply, formatLine } from '../api/admin/protocol.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { Channel } from './channel.js';
import { clusterHere } from './hosted.js';
import { startSsh } from './ssh.js';

/** The stream fails with the channel's error. Destroying it ends ssh. */
export function consoleThere(destination: string, cluster: string): Duplex {
  const channel = new Channel(destination, startSsh(destination, ['falcon-host', 'console', cluster]));
  const stream = new Duplex({
    read: () => void channel.output.resume(),
    write: (chunk: Buffer, _encoding, done) => void channel.input.write(chunk, () => done()),
    destroy: (error, done) => {
      channel.abort();
      channel.diagnostics.destroy();
      done(error);
    },
  });
  channel.output.on('data', (chunk: Buffer) => {
    if (!stream.push(chunk)) channel.output.pause();
  });
  void channel.ended.then((failure) => (failure === null ? stream.push(null) : stream.destroy(failure)));
  return stream;
}

/** The other end: joins standard input and output to the console socket until either side closes. */
export async function relayConsole(cluster: string): Promise<void> {
  const { directory, node } = clusterHere(cluster);
  const socket = connect(nodePaths(directory, node.name).consoleSocket);
  try {
    await once(socket, 'connect');
  } catch (error) {
    const failure = new FalconError('DAEMON_UNREACHABLE', messageOf(error));
    return void process.stdout.write(formatLine(errorReply(1, failure)));
  }
  socket.on('error', () => socket.destroy());
  process.stdin.pipe(socket).pipe(process.stdout);
  await new Promise((resolve) => socket.once('close', resolve));
  process.stdin.destroy();
}

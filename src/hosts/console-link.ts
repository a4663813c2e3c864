/** The way to the console socket of a replica on another machine: `falcon-host console` there, over ssh. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { Duplex } from 'node:stream';

import { nodePaths } from '../api/directory/cluster.js';
import { errorReply, formatLine } from '../api/admin/protocol.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { keepTail } from '../lib/processes.js';
import { clusterHere } from './hosted.js';
import { endOfSsh, startSsh } from './ssh.js';

/** The stream fails with HOST_UNREACHABLE. Destroying it ends ssh. */
export function consoleThere(destination: string, cluster: string): Duplex {
  const ssh = startSsh(destination, ['falcon-host', 'console', cluster]);
  const said = keepTail(ssh.stderr);
  const stream = new Duplex({
    read: () => void ssh.stdout.resume(),
    // A write to an ssh that has ended is answered by its end.
    write: (chunk: Buffer, _encoding, done) => void ssh.stdin.write(chunk, () => done()),
    destroy: (error, done) => {
      ssh.kill();
      for (const pipe of [ssh.stdin, ssh.stdout, ssh.stderr]) pipe.destroy();
      done(error);
    },
  });
  ssh.stdin.on('error', () => undefined);
  ssh.stdout.on('data', (chunk: Buffer) => {
    if (!stream.push(chunk)) ssh.stdout.pause();
  });
  ssh.once('error', (error) => stream.destroy(new FalconError('HOST_UNREACHABLE', messageOf(error))));
  ssh.once('close', (code) => {
    if (code === 0) stream.push(null);
    else stream.destroy(endOfSsh(destination, code, said()));
  });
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

/** The start of qemu-nbd, with a stand-in that is delayed where a busy host may delay the real one. */
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import t from 'tap';

import { serveImage } from '../../src/adapters/archive/archive-tool.js';
import { temporaryDirectory } from '../support/directory.js';

const slowServer = `#!/usr/bin/perl
use Socket;
socket(S, AF_UNIX, SOCK_STREAM, 0) && bind(S, pack_sockaddr_un($ARGV[-2])) or die;
select(undef, undef, undef, 0.3);
listen(S, 1) && accept(C, S) or die;
`;

void t.test('a server is not used before it listens, although its socket exists', async (t) => {
  const folder = temporaryDirectory(t);
  writeFileSync(join(folder, 'qemu-nbd'), slowServer, { mode: 0o700 });
  process.env['PATH'] = `${folder}:${process.env['PATH']}`;
  const server = await serveImage('image', join(folder, 'nbd'), []);
  t.teardown(() => server.kill());
  await t.resolves(once(connect(join(folder, 'nbd')), 'connect'));
});

/** The options of Node.js that falcond runs with. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { daemonCommand } from '../../src/api/host/lifecycle.js';
import { repositoryRoot } from '../../src/lib/root.js';

const program = '/usr/lib/falcon/dist/src/daemon/main.js';
const args = daemonCommand(program, '${FALCON_DIR}', '${FALCON_NODE}').slice(1);

void t.test('systemd starts the daemon as the CLI does', async (t) => {
  const unit = readFileSync(join(repositoryRoot, 'cluster/package/files/falcond@.service'), 'utf8');
  t.equal(/^ExecStart=\S+ (.*)/m.exec(unit)?.[1], args.join(' '));
});

void t.test('a function needs no compiling at its first call, even after a collection', async (t) => {
  const statements = 5000;
  const script = `
    const bytecode = () => require('node:v8').getHeapCodeStatistics().bytecode_and_metadata_size;
    function rare(n) { ${'n = n * 3 + 1;'.repeat(statements)} return n; }
    gc();
    const before = bytecode();
    rare(1);
    const after = bytecode();
    process.stdout.write(String(after - before));`;
  const collects = ['--expose-gc', '--stress-flush-code'];
  const compiledBytes = (options: string[]): number =>
    Number(execFileSync(process.execPath, [...options, ...collects], { input: script, encoding: 'utf8' }));
  t.ok(compiledBytes([]) > statements, 'by default it is compiled at its first call');
  t.ok(compiledBytes(args.slice(0, args.indexOf(program))) < statements);
});

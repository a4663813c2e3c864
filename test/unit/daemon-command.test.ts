/** The options of Node.js that falcond runs with. */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { daemonLauncher } from '../../src/adapters/host/confinement.js';
import { daemonCommand } from '../../src/api/host/lifecycle.js';
import { repositoryRoot } from '../../src/lib/root.js';

const program = '/usr/lib/falcon/dist/src/daemon/main.js';
const args = daemonCommand(program, '${FALCON_DIR}', '${FALCON_NODE}').slice(1);

const packaged = (name: string): string =>
  readFileSync(join(repositoryRoot, 'cluster/package/files', name), 'utf8');

void t.test('systemd starts the daemon as the CLI does', async (t) => {
  const [, launcher, passed] = /^ExecStart=(\S+) (.*)/m.exec(packaged('falcond@.service')) ?? [];
  const options = /^exec \S+ (.*) "\$@"$/m.exec(packaged('falcond'))?.[1];
  t.equal(launcher, daemonLauncher);
  t.equal(`${options} ${passed}`, args.join(' '));
});

void t.test('units start only programs that stock SELinux labels bin_t', async (t) => {
  const units = readdirSync(join(repositoryRoot, 'cluster/package/files')).filter((name) =>
    name.endsWith('.service'),
  );
  const commands = units.flatMap((name) => packaged(name).match(/^Exec\w+=.*/gm) ?? []);
  t.not(commands.length, 0);
  for (const command of commands) t.match(command, /^\w+=[-+]*\/usr\/(bin|libexec)\//);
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

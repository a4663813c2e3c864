/** Runs the `sh` blocks of docs/tutorial.md in one shell, and checks what the page says of their output. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { temporaryDirectory } from '../../support/directory.js';
import { runLong } from '../../support/live-cluster.js';
import { run, whyNoNamespaces } from '../../support/network.js';

const cli = join(repositoryRoot, 'dist/src/cli/main.js');
const scriptTimeoutMs = 300_000;
const separator = '--- end of block ---';

/** One entry for each block of the page, in order: a command in it, and what the block prints. */
const expected: readonly (readonly [command: string, output: RegExp])[] = [
  ['falcon up demo', /h\d is primary/],
  [
    'falcon health demo',
    /^PROTECTED: the VM tolerates 1 replica failure, but one machine holds all replicas(; CPU shortage .*)?$[\s\S]*^h\d +primary /m,
  ],
  ['redis SET', /^OK$/],
  ['kill -9', /^$/],
  ['redis GET', /^hello$/],
  ['falcon status demo', /^UNPROTECTED/],
  [
    'falcon up demo --node',
    /^PROTECTED: the VM tolerates 1 replica failure, but one machine holds all replicas(; CPU shortage .*)?$/m,
  ],
  ['falcon events demo', /^(?=.*\bboot\b)(?=.*\belection\b)(?=.*\bfailover\b)(?=.*\bresync\b)/s],
  ['falcon down demo', /the guest has shut down/],
];

/** The block that builds Falcon is marked `bash`; the first lines here take its place. */
function scriptOf(blocks: readonly string[]): string {
  return [
    'set -euo pipefail',
    'falcon() { "$TUTORIAL_NODE" "$TUTORIAL_CLI" "$@"; }',
    'cd "$TUTORIAL_DIRECTORY"',
    ...blocks.flatMap((block) => [block, `echo '${separator}'`]),
  ].join('\n');
}

t.setTimeout(2 * scriptTimeoutMs);

void t.test('the tutorial works as written', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const page = readFileSync(join(repositoryRoot, 'docs/tutorial.md'), 'utf8');
  const blocks = [...page.matchAll(/^```sh\n(.*?)^```$/gms)].map(([, block = '']) => block);
  const directory = temporaryDirectory(t);
  const cluster = join(directory, 'demo');
  t.teardown(() => {
    if (existsSync(cluster)) run(process.execPath, cli, 'down', cluster, '--force');
  });

  const environment = {
    TUTORIAL_NODE: process.execPath,
    TUTORIAL_CLI: cli,
    TUTORIAL_DIRECTORY: directory,
    XDG_STATE_HOME: directory,
  };
  const ran = await runLong('bash', ['-c', scriptOf(blocks)], environment, scriptTimeoutMs);
  t.comment(ran.out);
  t.equal(ran.status, 0, 'every command succeeds', { stderr: ran.err });

  t.equal(blocks.length, expected.length, 'every block has an expectation');
  const outputs = ran.out.split(separator).map((output) => output.trim());
  for (const [index, [command, output]] of expected.entries()) {
    t.match(blocks[index], command, `block ${index + 1} has ${command}`);
    t.match(outputs[index], output, `the output of ${command}`);
  }
});

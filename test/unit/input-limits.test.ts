/** A limit applies before the work that it bounds: every reader of foreign files answers under a cap on CPU time and memory. */
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import t from 'tap';

import { temporaryDirectory } from '../support/directory.js';

t.setTimeout(300_000);

const program = fileURLToPath(new URL('../support/oversized-inputs.js', import.meta.url));
const cpuSeconds = 15;
const heapMiB = 256;

const expected: Readonly<Record<string, RegExp>> = {
  'deep XML': /more than 32 nested levels/,
  'deep XML behind a quoted comment': /more than 32 nested levels/,
  'deep stored domain': /more than 256 nested levels/,
  'wide XML': /more than 32768 elements/,
  'OVF with many files': /lists 30000 files/,
  'OVF with a long resource': /has no file for its disk/,
  'gzip of user data': /unpacks to more than 1048576 bytes/,
  'YAML aliases': /^read$/,
  'YAML merges': /it expands beyond/,
  'deep YAML': /nested too deeply/,
  'YAML errors': /it is not YAML: .* at line 2, column 4/,
  'YAML ordered map with equal keys': /^read$/,
  'tar with a long name': /memory exhausted/,
  'zip that lists too little': /more than the 512 bytes that are listed/,
  'huge qcow2': /larger than the largest disk/,
  'huge qcow2 of a backup': /no qcow2 image of a backup/,
  'VMDK with large tables': /cannot be read as vmdk/,
  'endless GPT': /^read$/,
  'long Proxmox key': /line 1 is not like/,
  'many Proxmox keys': /more than 1024 settings/,
  'deep manifest': /backup is damaged/,
  'huge repository.json': /^nothing$/,
  'long msgpack array': /^nothing$/,
  'deep msgpack': /^nothing$/,
};

void t.test('small files that would expand are refused, or read without expanding', async (t) => {
  const node = [process.execPath, `--max-old-space-size=${heapMiB}`, program, temporaryDirectory(t)];
  const { status, stdout, stderr } = spawnSync('prlimit', [`--cpu=${cpuSeconds}`, '--core=0', ...node], {
    encoding: 'utf8',
  });
  t.equal(status, 0, 'the readers stay within the caps', { stderr });
  const lines = stdout.split('\n');
  for (const [name, answer] of Object.entries(expected))
    t.match(lines.find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2), answer, name);
});

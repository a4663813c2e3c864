/** Long steps on a terminal and in a log, and long lines of `falcon status`. */
import { PassThrough } from 'node:stream';
import type { WriteStream } from 'node:tty';
import t, { type Test } from 'tap';

import { folded } from '../../src/cli/status-summary.js';
import { terminalOutput } from '../../src/cli/terminal.js';
import { Progress } from '../../src/lib/progress.js';
import { mebibyte } from '../../src/lib/disks.js';
import type { ProgressOutput } from '../../src/lib/step-status.js';

/** 10 MiB a second, of 6000 MiB. */
function copy(t: Test, output: ProgressOutput, seconds: number): void {
  let now = 0;
  t.intercept(performance, 'now', { value: () => now });
  const progress = new Progress(output);
  for (; now <= 1000 * seconds; now += 100)
    progress.report({ step: 'copying a\x1b[2J', bytes: (now / 100) * mebibyte, ofBytes: 6000 * mebibyte });
}

function screen(isTTY: boolean): { stream: WriteStream; text: () => string } {
  const stream = Object.assign(new PassThrough({ highWaterMark: 1e6 }), { isTTY, columns: 100 });
  return {
    stream: stream as unknown as WriteStream,
    text: () => String(stream.read(stream.readableLength) ?? ''),
  };
}

void t.test('a log gets few lines, with rate and time left', async (t) => {
  const { stream, text } = screen(false);
  copy(t, terminalOutput(stream, stream), 599);
  const lines = text().trim().split('\n');
  t.ok(lines.length < 15, `${lines.length} lines in ten minutes`);
  t.match(lines[0], /: 20.0 MiB of 5.9 GiB, 10.0 MiB\/s, 9 min left$/);
});

void t.test('a terminal gets one bar, which a line replaces', async (t) => {
  process.env['TERM'] = 'xterm';
  const { stream, text } = screen(true);
  const output = terminalOutput(stream, stream);
  copy(t, output, 1);
  t.equal(text(), '', 'a quick step shows nothing');
  output.meter!({ fraction: 0.5, text: 'copying a\x1b[2J: half' });
  const drawn = text();
  t.match(drawn, /\[={10}-{10}\] copying a.*half/);
  t.notMatch(drawn, '\x1b[2J');
  output.out('done');
  t.equal(`${drawn}${text()}`.split('\n').length, 2, 'it leaves no line of its own');
});

void t.test('status keeps to 100 columns, and a command in one piece', async (t) => {
  for (let length = 60; length < 100; length++) {
    const line = `DOWN: ${'x'.repeat(length)} and so the primary hears no other primary at all. Run: falcon up '/srv/my vm' --node h2`;
    const lines = folded(line);
    const isFine = (one: string): boolean => one.length <= 100 && one.trim().split(' ')[1] !== 'primary';
    if (length <= 94 && !lines.every(isFine)) t.fail(lines.join('\n'));
    if (
      lines.map((one) => one.trim()).join(' ') !== line ||
      !lines.at(-1)!.includes("falcon up '/srv/my vm' --node h2")
    )
      t.fail(lines.join('\n'));
  }
  t.same(folded('  an indented line'), ['  an indented line']);
});

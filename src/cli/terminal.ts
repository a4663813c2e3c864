/** Where a command's lines and its progress go. */
import type { WriteStream } from 'node:tty';

import cliProgress from 'cli-progress';

import { escapeControls, oneLine } from '../lib/one-line.js';
import type { Meter } from '../lib/step-status.js';
import type { Output } from '../operations/output.js';

const barWidth = 20;

/** Lines hold text from files, guests and other hosts. */
export function terminalOutput(stdout: NodeJS.WritableStream, stderr: WriteStream): Output {
  let bar: cliProgress.SingleBar | null = null;
  const meter = (shown: Meter | null): void => {
    if (shown === null) {
      bar?.stop();
      bar = null;
    } else if (bar === null) {
      bar = newBar(stderr);
      bar.start(1, shown.fraction ?? 0, shown);
    } else {
      bar.update(shown.fraction ?? 0, shown);
    }
  };
  const lineTo =
    (stream: NodeJS.WritableStream) =>
    (line: string): void => {
      meter(null);
      stream.write(`${escapeControls(line)}\n`);
    };
  const draws = stderr.isTTY && process.env['TERM'] !== 'dumb';
  return { out: lineTo(stdout), say: lineTo(stderr), meter: draws ? meter : undefined };
}

/** It changes no mode of the terminal, so a command that is killed leaves none behind. */
function newBar(stream: WriteStream): cliProgress.SingleBar {
  return new cliProgress.SingleBar({
    ...{ stream, barsize: barWidth, clearOnComplete: true, linewrap: true, hideCursor: null },
    format: (options, { progress }, { fraction, text }: Meter) => {
      const drawn = fraction === null ? '' : `[${cliProgress.Format.BarFormat(progress, options)}] `;
      return `${drawn}${escapeControls(oneLine(text))}`.slice(0, (stream.columns || Infinity) - 1);
    },
  });
}

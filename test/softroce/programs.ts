/** Runs native test programs where there are RDMA devices, and reports their cases. */
import { join } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { runBed, TapReader } from './bed.js';

/** Ends a machine that hangs. */
const limitSeconds = 1200;
t.setTimeout((limitSeconds + 90) * 1000);
const directory = process.env['FALCON_NATIVE'] ?? join(repositoryRoot, 'build/native');
export const program = (name: string): string => `'${join(directory, name)}'`;

export interface Part {
  readonly title: string;
  /** A shell line that prints TAP. */
  readonly command: string;
}

export const verbsPrograms: readonly Part[] = [
  {
    title: 'the suite of all fabrics, and queue pairs',
    command: `FALCON_WAKE_RACES=2000 ${program('fabric_verbs_test')}`,
  },
  // It needs an address that the kernel fails to resolve, which takes a device.
  { title: 'a reactor', command: program('reactor_verbs_test') },
];

export const verbsFaults: readonly Part[] = [
  { title: 'faults', command: program('fabric_verbs_faults_test') },
  { title: 'links and devices', command: program('fabric_verbs_link_test') },
];

/** One after the other on one machine, whose boot takes as long as some of them. `variables` are NAME=VALUE. */
export async function testInBed(parts: readonly Part[], variables: readonly string[] = []): Promise<void> {
  await t.test('native programs over verbs', { timeout: (limitSeconds + 60) * 1000 }, async (t) => {
    const ended: number[] = [];
    const readers = [new TapReader()];
    const run = await runBed(
      [
        ...variables.flatMap((variable) => ['--env', variable]),
        ...['--limit', String(limitSeconds), '--'],
        parts.map(({ command }) => `(${command}); echo "# ended: $?"`).join('\n'),
      ],
      {
        timeoutMs: (limitSeconds + 30) * 1000,
        onLine: (line) => {
          const end = /^# ended: (\d+)$/.exec(line);
          if (end !== null) {
            ended.push(Number(end[1]));
            readers.push(new TapReader());
            return;
          }
          const point = readers.at(-1)?.take(line) ?? null;
          if (point === null) return;
          // Each is told as soon as it is known: a minute of silence looks like a hang.
          void t.test(`${parts[ended.length]?.title}: ${point.name}`, (t) => {
            for (const comment of point.comments) t.comment(comment);
            // Here nothing may be skipped: the bed has devices.
            t.ok(point.ok && point.skipped === '', point.skipped || point.comments.join('; '));
            t.end();
          });
        },
      },
    );
    t.equal(run.ended, 0, run.stderr);
    parts.forEach(({ title }, i) => {
      const { points = [], planned } = readers[i] ?? {};
      t.ok(points.length > 0, `${title}: there are cases`);
      t.equal(planned, points.length, `${title}: as many as planned`);
      t.equal(ended[i], points.every(({ ok }) => ok) ? 0 : 1, `${title}: exit code`);
    });
  });
}

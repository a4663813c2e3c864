/**
 * Counts the tests in a file's TAP. A test is a subtest without subtests of its own, or an assertion that stands beside
 * subtests or directly in the file. A file that fails without a failing test, as by a crash, counts as one failed test.
 */
export type Result = 'passed' | 'failed' | 'skipped';

interface Point {
  readonly result: Result;
  readonly children: readonly Point[];
}

function parse(tap: string): Point[] {
  const levels: Point[][] = [];
  for (const [, indent = '', not, rest = ''] of tap.matchAll(/^((?: {4})*)(not )?ok\b(.*)$/gm)) {
    const depth = indent.length / 4;
    const children = levels[depth + 1] ?? [];
    levels.length = depth + 1;
    const result = not !== undefined ? 'failed' : / # SKIP\b/i.test(rest) ? 'skipped' : 'passed';
    (levels[depth] ??= []).push({ result, children });
  }
  return levels[0] ?? [];
}

const hasSubtests = ({ children }: Point): boolean =>
  children.some((child) => child.children.length > 0 || child.result === 'skipped');

function resultsInside({ result, children }: Point): Result[] {
  const inside = children.flatMap((child) => (hasSubtests(child) ? resultsInside(child) : [child.result]));
  return result === 'passed' || inside.includes(result) ? inside : [...inside, result];
}

/** `tap` has the whole file as one subtest, as cluster/build/run-test writes it. */
export function resultsOf(tap: string): Result[] {
  return parse(tap).flatMap(resultsInside);
}

export function totalLine(results: readonly Result[]): string {
  const count = (wanted: Result): string => `${results.filter((one) => one === wanted).length} ${wanted}`;
  return `${count('passed')}, ${count('failed')}${results.includes('skipped') ? `, ${count('skipped')}` : ''}`;
}

/** The rule of `falcon import` and `falcon protect`: a loss needs `--drop` with its name, or an answer on a terminal. */
import type { Differences, Loss } from '../../import/differences.js';
import type { Obstacle } from '../../lib/finding.js';
import { listed } from '../../lib/names.js';
import { oneLine } from '../../lib/one-line.js';
import { quoted } from '../../lib/shell.js';
import { allHosts, type Report } from '../check/examine.js';
import type { Output } from '../output.js';
import { refuseObstacles } from './findings.js';

export interface LossConsent {
  /** The values of `--drop`. */
  readonly drop: readonly string[];
  /** Prints the lines and asks; it throws unless the operator agrees. null: this is a check, or there is no terminal. */
  readonly ask: ((lines: readonly string[]) => Promise<void> | void) | null;
}

/** Those that `drop` does not name. */
export function unacceptedLosses(losses: readonly Loss[], drop: readonly string[]): Obstacle[] {
  return losses
    .filter(({ name }) => !drop.includes(name))
    .map(({ name, what, otherwise }) => ({
      what: `the VM would lose ${what}`,
      remedy: `${otherwise === null ? '' : `${otherwise}, or `}accept that with --drop ${quoted(name)}`,
    }));
}

/** `obstacles` stop the command anyway, so nothing is asked beside them. Errors: MIGRATION_REFUSED, those of `ask`. */
export async function requireConsent(
  { losses }: Differences,
  obstacles: readonly Obstacle[],
  { drop, ask }: LossConsent,
  output: Output,
): Promise<void> {
  const open = unacceptedLosses(losses, drop);
  if (ask === null || obstacles.length > 0) refuseObstacles([...obstacles, ...open], output);
  else if (open.length > 0) await ask(open.map(({ what, remedy }) => oneLine(`${what}: ${remedy}`)));
}

/** A host that cannot confine QEMU is a loss. Returns the rehearsal's other findings. */
export function takeConfinement(reports: readonly Report[], differences: Differences): Report[] {
  const faults = reports.flatMap(({ node, findings }) =>
    findings
      .filter(({ code, state }) => code === 'confinement' && state !== 'good')
      .map((one) => ({ node, one })),
  );
  for (const [found, group] of Map.groupBy(faults, ({ one }) => one.found)) {
    const nodes = group.map(({ node }) => node).filter((node) => node !== allHosts);
    const place = nodes.length === 0 ? '' : ` on ${listed(nodes)}`;
    differences.lost('confinement', `its confinement${place} (${found})`, group[0]!.one.remedy);
  }
  return reports.map(({ node, findings }) => ({
    node,
    findings: findings.filter(({ code }) => code !== 'confinement'),
  }));
}

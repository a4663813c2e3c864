/** What a command makes of its rehearsal's findings: which of them stop it, and how they are printed. */
import { FalconError, type ErrorCode } from '../../lib/errors.js';
import type { Finding, FindingCode } from '../../lib/finding.js';
import { oneLine } from '../../lib/one-line.js';
import type { Output } from '../output.js';
import { allHosts, labelOf, type Report } from './examine.js';

/** The options of a command that rehearses. */
export interface Rehearsing {
  /** Only rehearses. */
  readonly check?: boolean;
  /** Findings that can be overridden are only warnings. */
  readonly unchecked?: boolean;
}

export interface Rules extends Pick<Rehearsing, 'unchecked'> {
  /** Only findings with these codes can stop the command. Absent: all can. */
  readonly only?: readonly FindingCode[];
}

/** Prints the warnings, and returns the findings that stop the command, with their hosts in `what`. */
export function obstaclesOf(reports: readonly Report[], rules: Rules, { say }: Output): Finding[] {
  const stops = ({ code, state, canOverride }: Finding): boolean =>
    // An older package is no fault for `falcon doctor`, but its trial is a weaker one.
    code === 'release' ||
    (state === 'bad' && !(canOverride && rules.unchecked === true) && (rules.only?.includes(code) ?? true));
  const faults = faultsOf(reports);
  for (const fault of faults) if (!stops(fault)) say(oneLine(`warning: ${fault.what}: ${fault.remedy}`));
  return faults.filter(stops);
}

/** These have an error of their own in every command, unless they can be overridden. */
const ownErrors: Readonly<Partial<Record<FindingCode, ErrorCode>>> = {
  release: 'VERSION_MISMATCH',
  cpu: 'CPU_UNSUPPORTED',
  'guest-cpu': 'CPU_MISMATCH',
};

/** Prints the warnings. Errors: `refusal`, VERSION_MISMATCH, CPU_UNSUPPORTED, CPU_MISMATCH. */
export function requirePassed(
  reports: readonly Report[],
  rules: Rules & { readonly refusal: ErrorCode },
  output: Output,
): void {
  const obstacles = obstaclesOf(reports, rules, output);
  if (obstacles.length === 0) return;
  const own = obstacles
    .flatMap(({ code, canOverride }) => (canOverride ? [] : (ownErrors[code] ?? [])))
    .at(0);
  const causes = obstacles.map(({ what, remedy }) => `${what} (${remedy})`);
  throw new FalconError(own ?? rules.refusal, `nothing was changed: ${causes.join('; ')}`);
}

/** Hosts with the same finding share a line. */
function faultsOf(reports: readonly Report[]): Finding[] {
  const faults = reports.flatMap(({ node, findings }) =>
    findings.filter(({ state }) => state !== 'good').map((finding) => ({ node, finding })),
  );
  const groups = Map.groupBy(faults, ({ finding }) => JSON.stringify({ ...finding, subject: undefined }));
  return [...groups.values()].map((group) => {
    const { finding } = group[0]!;
    const nodes = new Set(group.map(({ node }) => node).filter((node) => node !== allHosts));
    return { ...finding, what: describe(finding, [...nodes]) };
  });
}

function describe(finding: Finding, nodes: readonly string[]): string {
  // These name their hosts themselves.
  if (finding.code === 'port' || finding.code === 'peer') return finding.found;
  return `${labelOf(finding)}${nodes.length === 0 ? '' : ` on ${nodes.join(', ')}`}: ${finding.found}`;
}

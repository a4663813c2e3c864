/** A host firewall's policy for forwarded frames that match no rule. */

export interface Verdicts {
  /** Of packets that the host forwards. */
  readonly forwarded: boolean;
  /** Of frames that its bridges pass on, by rules for bridges. */
  readonly bridged: boolean;
}

/** As in libnftables-json(5). */
interface Listed {
  readonly nftables: readonly { readonly chain?: Chain; readonly rule?: Rule }[];
}

interface Chain {
  readonly family: string;
  readonly table: string;
  readonly name: string;
  readonly hook?: string;
  readonly policy?: string;
}

interface Rule {
  readonly family: string;
  readonly table: string;
  readonly chain: string;
  /** Statements, each with its name as its key. */
  readonly expr: readonly object[];
}

/** Statements that are neither a condition nor a verdict. */
const asides = ['counter', 'log', 'limit'];
const refusals = ['drop', 'reject'];

/** `listed`: by `nft --json list ruleset`. */
export function verdictsOf(listed: string): Verdicts {
  const { nftables } = JSON.parse(listed) as Listed;
  const chains = nftables.flatMap(({ chain }) => (chain?.hook === 'forward' ? [chain] : []));
  const refuses = ({ family, table, name, policy }: Chain): boolean =>
    policy === 'drop' ||
    nftables.some(
      ({ rule }) =>
        rule?.family === family && rule.table === table && rule.chain === name && refusesAll(rule),
    );
  const passes = (families: readonly string[]): boolean =>
    !chains.some((chain) => families.includes(chain.family) && refuses(chain));
  return { forwarded: passes(['ip', 'inet']), bridged: passes(['bridge']) };
}

/** firewalld accepts by default, and has such a rule at the end. */
function refusesAll({ expr }: Rule): boolean {
  const words = expr.flatMap((statement) => Object.keys(statement)).filter((word) => !asides.includes(word));
  return words.length === 1 && refusals.includes(words[0] ?? '');
}

/**
 * The families, such as `inet` or `bridge`, with a rule that drops passing packets which connection tracking
 * finds invalid. `listed`: by `nft --json list ruleset`.
 */
export function familiesDroppingInvalid(listed: string): string[] {
  const { nftables } = JSON.parse(listed) as Listed;
  const isForHost = ({ family, table, chain: name }: Rule): boolean =>
    nftables.some(
      ({ chain }) =>
        chain?.family === family &&
        chain.table === table &&
        chain.name === name &&
        (chain.hook === 'input' || chain.hook === 'output'),
    );
  const matches = ({ expr }: Rule): boolean =>
    /"ct":\{"key":"state".*"invalid".*"(drop|reject)"/.test(JSON.stringify(expr));
  return nftables.flatMap(({ rule }) => (rule && matches(rule) && !isForHost(rule) ? [rule.family] : []));
}

/** The same for `iptables -S`. */
export function dropsInvalid(listed: string): boolean {
  return /^-A (?!INPUT |OUTPUT ).*--(ct)?state \S*INVALID.* -j (DROP|REJECT)/m.test(listed);
}

/** `listed`: by `iptables -S`. */
export function forwards(listed: string): boolean {
  return !/^-P FORWARD DROP$|^-A FORWARD -j (DROP|REJECT)/m.test(listed);
}

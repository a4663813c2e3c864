/**
 * The bookkeeping of output checks, one per replica: the checks, this replica's verdicts on them, the other
 * members' verdicts, and the resulting actions. It is a pure function from events to effects.
 *
 * A check is a log entry, so every replica knows it, whoever leads. It has one item per TCP connection: a
 * hash of the primary's output up to a byte offset (`position`). A verdict is the result of comparing one
 * item with a member's own output. Each replica keeps its own verdicts on the most recent checks, and reports
 * them until the primary acknowledges them. After a change of primary it reports them again, so the new
 * primary also gets the verdicts that the old one missed.
 */
import { bounds } from '../lib/bounds.js';
import {
  decodeCheck,
  hex,
  type OutputCheck,
  verdictNames,
  type VerdictRecord,
} from '../wire/output-check.js';
import {
  type DivergedItem,
  maxDivergedPerReport,
  noVerdict,
  type VerdictReport,
} from '../wire/output-mail.js';
import { firstDifference } from './difference.js';
import { judge } from './judge.js';
import type { Divergence, LedgerEffect, LedgerEvent, LedgerOptions, Member, MemberCounts } from './types.js';

interface CheckRecord {
  readonly op: number;
  readonly view: number;
  readonly check: OutputCheck;
  /**
   * For each connection in this output check, the last bytes of the output that was hashed. Empty unless this
   * replica proposed the check's log entry.
   */
  readonly tails: readonly Uint8Array[];
  /** The results of comparing output hashes: for each member, this one included, one code per connection. */
  readonly verdicts: Map<Member, Uint8Array>;
  readonly diverged: Map<Member, Map<number, DivergedItem>>;
  version: number;
  reportedVersion: number;
  reportedAt: number;
  acknowledgedVersion: number;
  /** When a member's output was first found to differ from these hashes; null: never, or already judged. */
  divergedAt: number | null;
}

export class OutputLedger {
  /** A bounded list of divergences, which keeps the earliest and the most recent ones. */
  readonly divergences: Divergence[] = [];
  /** Counts of the output comparisons that each member has reported to this primary, by result. */
  readonly members = new Map<Member, MemberCounts>();
  checks = 0;
  /** The local guest's output has differed from what clients received, and it has not been resynced since. */
  hasDiverged = false;

  private readonly options: LedgerOptions;
  private readonly records = new Map<number, CheckRecord>();
  private readonly proposed: { payload: Uint8Array; tails: readonly Uint8Array[] }[] = [];
  private readonly resyncing = new Set<Member>();
  private guests: readonly Member[] = [];
  private primary: Member | null = null;
  private view = 0;
  /** This primary has already emitted `primary-diverged`, and does not repeat it. */
  private reportedOwnDivergence = false;
  /** A leadership transfer was requested. Until it ends, no member is resynced from this guest. */
  private handsOver = false;
  private handedOverAt = -Infinity;
  /** The last primary that was another member. */
  private lastOtherPrimary: Member | null = null;

  constructor(options: LedgerOptions) {
    this.options = options;
  }

  get leads(): boolean {
    return this.primary === this.options.self;
  }

  step(event: LedgerEvent, out: LedgerEffect[]): void {
    switch (event.type) {
      case 'due':
        return this.onDue(event.payload, event.tails, out);
      case 'check':
        return this.onCheck(event.op, event.view, event.payload);
      case 'verdicts':
        for (const record of event.records) this.onVerdict(record, event.now, out);
        return;
      case 'mail':
        if (event.mail.type === 'report') return this.onReport(event.from, event.mail, event.now, out);
        return this.onAck(event.mail.op, event.mail.version);
      case 'primary':
        if (event.view < this.view) return;
        if (event.primary !== this.primary) {
          this.proposed.length = 0;
          this.restartReporting(event.now);
        }
        if (event.view !== this.view) {
          // Resync requests are valid for one view only. A member that still diverges will fail a later
          // output comparison.
          this.resyncing.clear();
          this.reportedOwnDivergence = this.handsOver = false;
        }
        this.primary = event.primary;
        this.view = event.view;
        if (this.leads) this.hasDiverged = false; // clients now get this guest's output
        if (event.primary !== null && event.primary !== this.options.self)
          this.lastOtherPrimary = event.primary;
        return;
      case 'not-transferred':
        this.reportedOwnDivergence = this.handsOver = false;
        this.handedOverAt = -Infinity;
        for (const record of this.records.values())
          if (record.diverged.size > 0) record.divergedAt = event.now;
        return;
      case 'guests':
        this.guests = event.members;
        return;
      case 'healed':
        this.resyncing.delete(event.member);
        // The member's earlier output comparisons were about a guest that it no longer has.
        this.forgetDivergences(event.member);
        this.reportedOwnDivergence = false;
        if (event.member === this.options.self) this.hasDiverged = false;
        return;
      case 'tick':
        return this.onTick(event.now, out);
    }
  }

  private forgetDivergences(member: Member): void {
    for (const record of this.records.values()) {
      record.diverged.delete(member);
      if (member !== this.options.self) continue;
      record.verdicts.delete(member);
      record.acknowledgedVersion = record.version;
    }
  }

  /**
   * Called when the primary changes. Keeps only this replica's own divergences, and marks the results of its
   * output comparisons as unreported. A new primary thus knows its own, and gets the others' from their
   * repeated reports.
   */
  private restartReporting(now: number): void {
    const { self } = this.options;
    for (const record of this.records.values()) {
      for (const member of record.diverged.keys()) if (member !== self) record.diverged.delete(member);
      record.divergedAt = record.diverged.size > 0 ? now : null;
      record.reportedVersion = 0;
      record.acknowledgedVersion = record.verdicts.has(self) ? 0 : record.version;
    }
  }

  /**
   * Whether the output of `member` matched an earlier primary's where the local guest's did not. That
   * member's guest then has state that clients have seen and the local guest lacks.
   */
  private hasStateMissingHere(member: Member): boolean {
    const { self } = this.options;
    return [...this.records.values()].some(({ check, verdicts, diverged }) => {
      const wrong = check.proposer === self ? undefined : diverged.get(self);
      const theirs = verdicts.get(member);
      return wrong !== undefined && [...wrong.keys()].some((index) => theirs?.[index] === 0);
    });
  }

  private onDue(payload: Uint8Array, tails: readonly Uint8Array[], out: LedgerEffect[]): void {
    if (!this.leads) return;
    if (this.proposed.length === bounds.outputProposedMax) this.proposed.shift();
    this.proposed.push({ payload, tails });
    out.push({ type: 'propose', payload });
  }

  private onCheck(op: number, view: number, payload: Uint8Array): void {
    const check = decodeCheck(payload);
    if (check === null || this.records.has(op)) return;
    this.checks += check.items.length;
    let tails: readonly Uint8Array[] = [];
    if (check.proposer === this.options.self) {
      const mine = this.proposed.findIndex((one) => same(one.payload, payload));
      if (mine >= 0) tails = this.proposed.splice(0, mine + 1)[mine]?.tails ?? [];
    }
    this.records.set(op, {
      op,
      view,
      check,
      tails,
      verdicts: new Map(),
      diverged: new Map(),
      version: 0,
      reportedVersion: 0,
      reportedAt: 0,
      acknowledgedVersion: 0,
      divergedAt: null,
    });
    for (const oldest of this.records.keys()) {
      if (this.records.size <= bounds.outputChecksKept) break;
      this.records.delete(oldest);
    }
  }

  private onVerdict(found: VerdictRecord, now: number, out: LedgerEffect[]): void {
    const record = this.records.get(found.op);
    const { self } = this.options;
    if (record === undefined || found.index >= record.check.items.length) return;
    const verdicts = verdictsOf(record, self);
    verdicts[found.index] = verdictNames.indexOf(found.verdict);
    record.version++;
    if (found.verdict !== 'diverged') return;
    this.hasDiverged ||= !this.leads;
    this.note(record, self, found, now, out);
  }

  private onReport(from: Member, report: VerdictReport, now: number, out: LedgerEffect[]): void {
    if (!this.leads || from === this.options.self) return;
    out.push({ type: 'mail', to: from, mail: { type: 'ack', op: report.op, version: report.version } });
    const record = this.records.get(report.op);
    if (record === undefined || report.verdicts.length !== record.check.items.length) return;
    const known = verdictsOf(record, from);
    const counts = this.countsOf(from);
    report.verdicts.forEach((code, index) => {
      const name = verdictNames[code];
      if (name === undefined || known[index] === code) return;
      const before = verdictNames[known[index] ?? noVerdict];
      if (before !== undefined) counts[before]--;
      counts[name]++;
      known[index] = code;
    });
    for (const item of report.diverged) this.note(record, from, item, now, out);
  }

  private onAck(op: number, version: number): void {
    const record = this.records.get(op);
    if (record !== undefined) record.acknowledgedVersion = Math.max(record.acknowledgedVersion, version);
  }

  /** Records a member's divergence, unless it is already known. */
  private note(
    record: CheckRecord,
    member: Member,
    item: DivergedItem,
    now: number,
    out: LedgerEffect[],
  ): void {
    const known = record.diverged.get(member) ?? new Map<number, DivergedItem>();
    if (known.has(item.index) || item.index >= record.check.items.length) return;
    known.set(item.index, item);
    record.diverged.set(member, known);
    record.divergedAt ??= now;
    // Once a connection has diverged all its later hashes differ, so only the first difference is reported.
    const of = record.check.items[item.index];
    const before = this.divergences.some(
      (one) => one.member === member && one.client === of?.client && one.clientIss === of.clientIss,
    );
    if (before) return;
    const divergence = describe(record, member, item);
    if (this.divergences.length >= bounds.outputDivergencesKept)
      this.divergences.splice(bounds.outputDivergencesKept / 2, 1);
    this.divergences.push(divergence);
    out.push({ type: 'divergence', divergence });
  }

  private onTick(now: number, out: LedgerEffect[]): void {
    if (this.leads) {
      for (const record of this.records.values()) {
        if (record.divergedAt !== null) this.judgeRecord(record, now, out);
      }
      return;
    }
    if (this.primary === null) return;
    let reportsSent = 0;
    for (const record of this.records.values()) {
      if (record.version === record.acknowledgedVersion || reportsSent >= bounds.outputReportsPerTick)
        continue;
      const hasChanged = record.version !== record.reportedVersion;
      if (now - record.reportedAt < (hasChanged ? bounds.outputReportMs : bounds.outputReportRetryMs))
        continue;
      record.reportedVersion = record.version;
      record.reportedAt = now;
      reportsSent++;
      const { self } = this.options;
      const diverged = [...(record.diverged.get(self)?.values() ?? [])].slice(0, maxDivergedPerReport);
      const verdicts = verdictsOf(record, self);
      const { op, version } = record;
      out.push({ type: 'mail', to: this.primary, mail: { type: 'report', op, version, verdicts, diverged } });
    }
  }

  /**
   * Decides whose output is correct after an output check has found a difference, once all members have
   * reported or the wait for them has timed out.
   */
  private judgeRecord(record: CheckRecord, now: number, out: LedgerEffect[]): void {
    const { self, waitMs, primaryDiverged } = this.options;
    const others = this.guests.filter((member) => member !== record.check.proposer);
    const hasReported = (member: Member): boolean =>
      record.verdicts.get(member)?.every((code) => code !== noVerdict && verdictNames[code] !== 'late') ??
      false;
    if (this.handsOver) return;
    if (!others.every(hasReported) && now - (record.divergedAt ?? now) < waitMs + bounds.outputReportRetryMs)
      return;
    record.divergedAt = null;
    for (let index = 0; index < record.check.items.length; index++) {
      const judgement = judge(self, {
        newcomer: this.lastOtherPrimary !== null,
        proposer: record.check.proposer,
        agreed: [...record.verdicts].flatMap(([member, codes]) => (codes[index] === 0 ? [member] : [])),
        diverged: [...record.diverged].flatMap(([member, items]) => {
          const item = items.get(index);
          if (item === undefined) return [];
          const length = Math.min(item.position, record.check.items[index]?.position ?? 0);
          return [{ member, hash: `${item.hash} of ${length}` }];
        }),
      });
      const flow = record.check.items[index];
      const where = `port ${flow?.port ?? 0}, ${flow?.client ?? ''}, check ${record.view}/${record.op}`;
      // If a member that matches what clients received still has a guest, leadership moves to it. No member
      // is resynced from a guest that lacks state which clients have seen.
      const right = [
        ...judgement.right,
        ...judgement.heal.filter((member) => this.hasStateMissingHere(member)),
      ];
      const trusted = right.filter((member) => member !== self && this.guests.includes(member));
      if ((judgement.majority.length > 0 || right.length > 0) && !this.reportedOwnDivergence) {
        this.reportedOwnDivergence = true;
        const moves = primaryDiverged === 'transfer-leadership';
        const better = trusted.length === 0 && moves ? judgement.majority : trusted;
        const again = now - this.handedOverAt < bounds.outputHandOverAgainMs;
        const yieldsTo = again ? [] : better;
        out.push({ type: 'primary-diverged', reason: where, yieldsTo });
        if (yieldsTo.length > 0) {
          this.handsOver = true;
          this.handedOverAt = now;
          this.resyncing.clear();
          return;
        }
        if (better.length > 0) return this.resyncAllOthers(where, out);
      }
      if (judgement.majority.length > 0 && primaryDiverged === 'transfer-leadership') continue;
      for (const member of judgement.heal) {
        if (this.resyncing.has(member) || right.includes(member)) continue;
        this.resyncing.add(member);
        out.push({ type: 'heal', member, reason: where });
      }
    }
  }

  /**
   * Makes the local guest authoritative, and resyncs all others from it. This replica has recently handed
   * over, and its successor was contradicted too. Another transfer would not help, and from now on clients
   * must get consistent output from one guest.
   */
  private resyncAllOthers(reason: string, out: LedgerEffect[]): void {
    const { self } = this.options;
    this.forgetDivergences(self);
    for (const member of this.guests) {
      if (member === self || this.resyncing.has(member)) continue;
      this.resyncing.add(member);
      out.push({ type: 'heal', member, reason });
    }
  }

  private countsOf(member: Member): MemberCounts {
    const counts = this.members.get(member) ?? { agree: 0, late: 0, diverged: 0, skipped: 0 };
    this.members.set(member, counts);
    return counts;
  }
}

function verdictsOf(record: CheckRecord, member: Member): Uint8Array {
  const verdicts = record.verdicts.get(member) ?? new Uint8Array(record.check.items.length).fill(noVerdict);
  record.verdicts.set(member, verdicts);
  return verdicts;
}

function describe(record: CheckRecord, member: Member, item: DivergedItem): Divergence {
  const of = record.check.items[item.index];
  const { view, op } = record;
  const position = of?.position ?? 0;
  const found = { end: Math.min(position, item.position), bytes: item.tail };
  const tail = record.tails[item.index];
  const difference = tail === undefined ? null : firstDifference({ end: position, bytes: tail }, found);
  const shown = difference?.found ?? item.tail.slice(-bounds.outputShownBytes);
  // If the member has produced more output than expected, and all bytes after the agreed prefix are retained
  // and equal, then the first difference is the first extra byte.
  const keptFrom = position - Math.min(tail?.length ?? 0, item.tail.length);
  const extra =
    difference?.at === null && item.position > position && keptFrom <= item.agreed ? position : null;
  return {
    view,
    op,
    index: item.index,
    member,
    client: of?.client ?? '',
    clientIss: of?.clientIss ?? 0,
    port: of?.port ?? 0,
    position,
    agreed: item.agreed,
    cause: item.cause,
    firstDifferent: difference?.at ?? extra,
    expected: difference === null ? null : hex(difference.expected),
    found: hex(shown),
    from: difference?.from ?? found.end - shown.length,
  };
}

function same(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, i) => byte === b[i]);
}

/** Acts on what a comparison has found: repairs the damaged members, or records that the disks differ. */
import type { NodeId } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { listed } from '../../lib/names.js';
import { inEngine } from '../../lib/side-job.js';
import { endArchiveChains, noteComparison } from '../archive/chains.js';
import type { Finding } from './comparison.js';
import { Interrupted, locate, type ScrubPorts, whileChecked } from './ports.js';
import { type Pass, type Places, withDifference, withPlaces } from '../../state/scrub-state.js';
import { damagedAmong } from './verdict.js';

interface Damage extends Finding {
  readonly damaged: readonly NodeId[];
}

/** A change of the cluster record that fails is made again with its step. */
export function recorded(change: () => Promise<void>): Promise<void> {
  return inEngine(change).catch((cause: unknown) => Promise.reject(new Interrupted(undefined, { cause })));
}

/** For one pass on one primary. */
export class Repairs {
  private readonly ports: ScrubPorts;
  /** The extents that were repaired. One that is damaged again has a medium that does not keep it. */
  private readonly repaired = new Set<number>();
  private failures = 0;

  constructor(ports: ScrubPorts) {
    this.ports = ports;
  }

  /**
   * Returns the pass, with the extents that have to be examined again as its suspects. `keep` gets it before any repair, which
   * may end this member's leadership.
   */
  async act(
    before: Pass,
    findings: readonly Finding[],
    check: () => void,
    keep: (pass: Pass) => Promise<void>,
  ): Promise<Pass> {
    const { self, engine } = this.ports;
    if (findings.length > 0) await recorded(() => endArchiveChains(engine));
    let pass = before;
    const damage: Damage[] = [];
    for (const finding of findings) {
      const damaged = damagedAmong(finding.copies, finding.pages);
      const isFutile = this.repaired.has(finding.extent) || this.failures >= bounds.scrubRepairTries;
      if (pairsOf(finding).length === 0) pass = this.giveUp(pass, finding);
      else if (damaged === null || isFutile) pass = await this.leaveOpen(pass, finding, damaged);
      else damage.push({ ...finding, damaged });
    }
    pass = { ...pass, suspects: damage.map(({ extent }) => extent) };
    await keep(pass);
    const ofBackups = damage.filter(({ damaged }) => !damaged.includes(self));
    if (ofBackups.length > 0) return this.repair(pass, ofBackups, check);
    if (damage.length === 0) this.failures = 0;
    else if (!(await this.handOver(pass, damage[0]!))) await this.failed(pass);
    return pass;
  }

  private async repair(pass: Pass, damage: readonly Damage[], check: () => void): Promise<Pass> {
    const { self, engine, nameOf, report } = this.ports;
    const nodes = new Set(damage.flatMap(({ damaged }) => damaged));
    for (const node of nodes) {
      const own = damage.filter(({ damaged }) => damaged.includes(node));
      const extents = own.map(({ extent }) => extent);
      const record = await whileChecked(this.ports, check, () => engine.vm.repairExtents(node, extents));
      if (record?.ok !== true || record.cause !== 'checked') return this.failed(pass);
      const detail = `the disks of ${nameOf(node)} are repaired from ${nameOf(self)}'s`;
      report({ detail, reason: `they were damaged: ${this.where(pass, own)}`, isDamage: true });
    }
    // A backup may have read the damage until now.
    await recorded(() => endArchiveChains(engine));
    for (const { extent } of damage) this.repaired.add(extent);
    const repaired = [...nodes.union(new Set(pass.repaired))];
    return damage.reduce((next, one) => this.withPairs(next, one, false), { ...pass, repaired } as Pass);
  }

  /** Only a primary is the source of a resync. The next one finds the damage again, and repairs this member. */
  private async handOver(pass: Pass, damage: Damage): Promise<boolean> {
    const { self, engine, nameOf, report } = this.ports;
    for (const { node } of damage.copies.filter((copy) => !damage.damaged.includes(copy.node))) {
      if (!(await inEngine(() => engine.plannedTransfer(node))).ok) continue;
      const detail = `${nameOf(self)}'s own disk is damaged, so ${nameOf(node)} is now primary`;
      report({ detail, reason: this.where(pass, [damage]), isDamage: true });
      return true;
    }
    return false;
  }

  private async failed(pass: Pass): Promise<Pass> {
    this.failures++;
    await this.ports.sleep(pass.isRequested ? bounds.scrubRepeatMs : bounds.scrubRepairRetryMs);
    return pass;
  }

  private async leaveOpen(pass: Pass, finding: Finding, damaged: readonly NodeId[] | null): Promise<Pass> {
    const { self, engine, nameOf, report } = this.ports;
    const backups = pairsOf(finding).flatMap(({ pair }) => (pair[0] === self ? [pair[1]] : []));
    const known = engine.vm.verdict()?.disksDiffer ?? [];
    for (const node of backups.filter((one) => !known.includes(one)))
      await recorded(() => noteComparison(engine, node, 'different'));
    const why =
      damaged === null
        ? 'it is not known which are right'
        : `those of ${listed(damaged.map(nameOf))} are damaged, and their repair has failed`;
    // Damage can be everywhere, and the journal is bounded.
    if (!pass.differences.some(({ isOpen }) => isOpen)) {
      const detail = `the disks of ${listed([self, ...backups].map(nameOf))} differ, and ${why}`;
      report({ detail, reason: `DISKS_DIFFER: ${this.where(pass, [finding])}`, isDamage: true });
    }
    // A repair has counted its pages.
    return this.withPairs(pass, finding, true, !this.repaired.has(finding.extent));
  }

  private giveUp(pass: Pass, finding: Finding): Pass {
    const reason = `DISKS_DAMAGED: ${this.where(pass, [finding])}`;
    if (pass.lost.pages === 0)
      this.ports.report({ detail: 'the disks are damaged on every server', reason, isDamage: true });
    return { ...pass, lost: withPlaces(pass.lost, this.placesOf(pass, finding)) };
  }

  private withPairs(pass: Pass, finding: Finding, isOpen: boolean, counts = true): Pass {
    return pairsOf(finding).reduce(
      (next, { pair, pages }) =>
        withDifference(next, pair, counts ? this.placesOf(pass, { ...finding, pages }) : [], isOpen),
      pass,
    );
  }

  /** An extent that has changed on all members is named by its first page. */
  private placesOf({ sizes }: Pass, { extent, pages }: Finding): Places['first'] {
    const { disk, at } = locate(this.ports.disks(), sizes, extent);
    const bytes = (pages.length === 0 ? [0] : pages).map(
      (page) => at * mebibyte + page * bounds.guestPageBytes,
    );
    return bytes.map((byte) => ({ disk: disk.name, byte }));
  }

  private where(pass: Pass, findings: readonly Finding[]): string {
    const places = findings.flatMap((finding) => this.placesOf(pass, finding));
    const more = places.length > 1 ? `, and ${places.length - 1} more pages` : '';
    return `${places[0]!.disk} at byte ${places[0]!.byte}${more}`;
  }
}

/** The members that differ from each other, the earlier in `copies` first. */
function pairsOf({ copies, pages }: Finding): { pair: [NodeId, NodeId]; pages: number[] }[] {
  const pairs = copies.flatMap((one, at) =>
    copies.slice(at + 1).map((other) => ({
      pair: [one.node, other.node] as [NodeId, NodeId],
      pages: pages.filter((page) => one.pages[page] !== other.pages[page]),
    })),
  );
  return pairs.filter((one) => one.pages.length > 0);
}

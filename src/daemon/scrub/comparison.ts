/**
 * Compares the members' images while the guest writes (docs/internals/scrub.md). Equal digests need no further proof. A difference
 * is damage only if nobody has written the extent while it was read.
 */
import type { NodeId } from '../../consensus/types.js';
import { commonGeneration, type DiskGenerations } from '../../guest/generations.js';
import { bounds } from '../../lib/bounds.js';
import { unreadable } from '../../ports/scrub-files.js';
import type { Branch } from '../../wire/disk-history.js';
import { extentDigest, recordBytes, recordedDigest, recordOf, splitDigests, voidRecord } from './digests.js';
import type { ScrubLink } from './link.js';
import type { Answer, Question } from './mail.js';
import { Interrupted, locate, type ScrubPorts, whileChecked } from './ports.js';
import { readRecords, storeRecords } from './records.js';
import type { Copy } from './verdict.js';

export interface ComparisonOptions {
  /** This member first. */
  readonly members: readonly NodeId[];
  readonly generations: Pick<DiskGenerations, 'lineage' | 'sizes' | 'stampOf'>;
  readonly restMs: number;
  /** Throws Interrupted once the result would be of no use. */
  readonly check: () => void;
  readonly onProgress: () => void;
}

export interface Finding {
  readonly extent: number;
  readonly copies: readonly Copy[];
  /** Those that differ or cannot be read. None: all copies have changed in the same way. */
  readonly pages: readonly number[];
}

/** Of an extent that was read before. */
interface Suspicion {
  readonly pages: readonly number[];
  /** The primary's digests at the first read, which began in `generation`. */
  readonly own: readonly string[];
  readonly generation: number;
}

/** The reads before this one do not collect the dirty log, which costs a large guest more than they do. */
const firstExactRead = 2;

export class Comparison {
  private readonly ports: ScrubPorts;
  private readonly link: ScrubLink;
  private readonly options: ComparisonOptions;
  private barrier = 0;

  constructor(ports: ScrubPorts, link: ScrubLink, options: ComparisonOptions) {
    this.ports = ports;
    this.link = link;
    this.options = options;
  }

  check(): void {
    this.options.check();
  }

  /** Gives the guest's writes so far a generation, and returns the lineage. */
  async mark(): Promise<readonly Branch[]> {
    const { marks } = this.ports.engine.vm.admin;
    const lineage = await this.awaitEngine(() => marks.mark(true).catch(() => null));
    this.check();
    if (lineage === null) throw new Interrupted();
    return lineage;
  }

  /** Reads one batch from `first` on, and stores the digests on which the members agree. */
  async scan(first: number): Promise<{ count: number; suspects: number[] }> {
    const { generations } = this.options;
    const { lineage, sizes } = generations;
    const count = Math.min(bounds.scrubBatchExtents, locate(this.ports.disks(), sizes, first).left);
    const answers = await this.ask({ first, count, byPage: false, lineage: [] });
    const [own = [], ...others] = answers.map(({ digests }) => splitDigests(digests));
    const isStamped = await this.stampReadWrites(answers, lineage);
    const stored = await readRecords(this.ports, { sizes, first, count });
    const records = new Uint8Array(stored.length);
    const suspects: number[] = [];
    for (const [at, digest] of own.entries()) {
      const record = stored.subarray(at * recordBytes, (at + 1) * recordBytes);
      const recorded = recordedDigest(record, generations.stampOf(first + at), generations.lineage) ?? digest;
      if (digest === unreadable || digest !== recorded || others.some((one) => one[at] !== digest))
        suspects.push(first + at);
      else records.set(this.recordFor(first + at, digest, lineage, answers) ?? [], at * recordBytes);
    }
    if (isStamped) await this.store(first, records);
    return { count, suspects };
  }

  /** Reads the extents again and again, until each is found to be intact or damaged. */
  async examine(extents: readonly number[]): Promise<Finding[]> {
    const { generations, restMs, check } = this.options;
    const open = new Map<number, Suspicion | null>(extents.map((extent) => [extent, null]));
    const findings: Finding[] = [];
    for (let read = 0; open.size > 0; read++) {
      const isExact = read >= firstExactRead;
      if (read > firstExactRead)
        await this.ports.sleep(restMs > 0 ? bounds.scrubLookMs : bounds.scrubRereadMs);
      const lineage = isExact ? await this.mark() : generations.lineage;
      if (read > 0) await this.replicateWrites();
      const readings = new Map<number, Answer[]>();
      for (const first of open.keys())
        readings.set(
          first,
          await this.ask({ first, count: 1, byPage: true, lineage: isExact ? lineage : [] }),
        );
      const isCollected = isExact && (await this.collect(lineage));
      check();
      for (const [extent, answers] of readings) {
        const generation = lineage.at(-1)?.[2] ?? 0;
        const isQuiet =
          isCollected && generations.stampOf(extent) <= generation && answers.every((one) => one.isUnchanged);
        const { copies, hasChanged } = this.copiesOf(extent, answers);
        const suspicion = this.narrow(extent, copies, isQuiet ? null : open.get(extent)!, generation);
        const { pages } = suspicion;
        const isIntact = pages.length === 0 && !hasChanged;
        open.set(extent, suspicion);
        if (!isIntact && !isQuiet && read < bounds.scrubReadsMax) continue;
        open.delete(extent);
        if (!isIntact) findings.push({ extent, copies, pages });
        const isStamped = isCollected || answers.some(({ isPassive }) => isPassive);
        if (!isIntact || !isStamped || differingPages(copies).length > 0) continue;
        const record = this.recordFor(extent, extentDigest(answers[0]!.digests), lineage, answers);
        if (record !== null) await this.store(extent, record);
      }
    }
    return findings;
  }

  /** Removes the extent's stored digest, so that the next pass accepts what it contains now. */
  forget(extent: number): Promise<void> {
    return this.store(extent, voidRecord);
  }

  /** A page that was once found equal, or that the guest has rewritten, is not damaged. */
  private narrow(
    extent: number,
    copies: readonly Copy[],
    known: Suspicion | null,
    generation: number,
  ): Suspicion {
    const [pages, own] = [differingPages(copies), copies[0]!.pages];
    if (known === null) return { pages, own, generation };
    const isWritten = this.options.generations.stampOf(extent) > known.generation;
    const isRewritten = (page: number): boolean => isWritten && own[page] !== known.own[page];
    return { ...known, pages: known.pages.filter((page) => pages.includes(page) && !isRewritten(page)) };
  }

  /** Any member's record will do: a host that has replaced another has none. */
  private copiesOf(extent: number, answers: readonly Answer[]): { copies: Copy[]; hasChanged: boolean } {
    const { generations, members } = this.options;
    const recorded =
      answers
        .map(({ record }) => recordedDigest(record, generations.stampOf(extent), generations.lineage))
        .find((digest) => digest !== null) ?? null;
    const copies = answers.map(({ digests, equalAt, copiedAt }, at) => {
      const isAsRecorded = extentDigest(digests) === recorded;
      return { node: members[at]!, pages: splitDigests(digests), isAsRecorded, equalAt, copiedAt };
    });
    return { copies, hasChanged: recorded !== null && !copies[0]!.isAsRecorded };
  }

  /** Resolves once every member has the writes that the guest has completed so far. */
  private async replicateWrites(): Promise<void> {
    const { vm } = this.ports.engine;
    const isDone = await this.awaitEngine(() => vm.afterInput());
    this.check();
    if (!isDone || this.options.members.some((node) => vm.lacksInput(node))) throw new Interrupted();
    this.barrier = this.link.newId();
  }

  /**
   * Returns whether the stamps have every write that all members have read. Otherwise a digest could be stored under a generation
   * that lacks a write, and would count again after a revert to that generation.
   */
  private async stampReadWrites(answers: readonly Answer[], lineage: readonly Branch[]): Promise<boolean> {
    return answers.some(({ isPassive }) => isPassive) || (await this.collect(lineage));
  }

  private awaitEngine<T>(work: () => Promise<T>): Promise<T> {
    return whileChecked(this.ports, this.options.check, work);
  }

  /** Returns whether the stamps have every write since the last generation of `lineage`. */
  private async collect(lineage: readonly Branch[]): Promise<boolean> {
    const generation = lineage.at(-1)?.[2];
    if (generation === undefined) return false;
    const { marks } = this.ports.engine.vm.admin;
    const history = await this.awaitEngine(() => marks.history(generation).catch(() => null));
    return history !== null && commonGeneration(history.lineage, lineage) === generation;
  }

  private async ask(question: Pick<Question, 'first' | 'count' | 'byPage' | 'lineage'>): Promise<Answer[]> {
    const { members, generations, restMs, check, onProgress } = this.options;
    const { barrier } = this;
    const answers = await this.link.ask(
      members,
      { ...question, sizes: generations.sizes, restMs, barrier },
      check,
    );
    onProgress();
    return answers;
  }

  private recordFor(
    extent: number,
    digest: string,
    lineage: readonly Branch[],
    answers: readonly Answer[],
  ): Uint8Array | null {
    const shared = Math.min(...answers.map((answer) => commonGeneration(lineage, answer.lineage)));
    return recordOf(digest, this.options.generations.stampOf(extent), lineage, shared);
  }

  private async store(first: number, records: Uint8Array): Promise<void> {
    const { members, generations, check } = this.options;
    const message = {
      type: 'digests',
      sizes: generations.sizes,
      first,
      records: new Uint8Array(records),
    } as const;
    check();
    for (const peer of members.slice(1)) this.link.send(peer, message);
    await storeRecords(this.ports, message);
  }
}

function differingPages(copies: readonly Copy[]): number[] {
  const own = copies[0]!.pages;
  const differs = (page: number): boolean =>
    copies.some(({ pages }) => pages[page] !== own[page] || pages[page] === unreadable);
  return [...own.keys()].filter(differs);
}

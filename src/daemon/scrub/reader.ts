/** Answers the scrub's questions from this member's images. */
import { commonGeneration } from '../../guest/generations.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { messageOf } from '../../lib/errors.js';
import { InvariantError } from '../../lib/assert.js';
import { inEngine } from '../../lib/side-job.js';
import { digestBytes } from '../../ports/scrub-files.js';
import { extentDigest } from './digests.js';
import type { Answer, Question } from './mail.js';
import { Interrupted, locate, type ScrubPorts } from './ports.js';
import { readRecords } from './records.js';

const holeDigest = extentDigest(new Uint8Array((mebibyte / bounds.guestPageBytes) * digestBytes));

export class ScrubReader {
  private readonly ports: ScrubPorts;
  private newest: Question | null = null;
  /** One read at a time, so that a disk that hangs takes one thread of the pool. */
  private last: Promise<unknown> = Promise.resolve();
  private barrier = 0;
  private failure = '';

  constructor(ports: ScrubPorts) {
    this.ports = ports;
  }

  /** null: the disks cannot be read now, or a later question has replaced this one. */
  read(question: Question): Promise<Answer | null> {
    this.newest = question;
    const answer = this.last.then(() => this.answer(question)).catch((error: unknown) => this.failed(error));
    this.last = answer;
    return answer;
  }

  cancel(): void {
    this.newest = null;
  }

  private failed(error: unknown): null {
    if (error instanceof InvariantError) throw error;
    const text = `the scrub cannot read the disks: ${messageOf(error)}`;
    if (!(error instanceof Interrupted) && text !== this.failure) this.ports.warn((this.failure = text));
    return null;
  }

  private async answer(question: Question): Promise<Answer> {
    const { admin, guest, sessions } = this.ports.engine.vm;
    const before = this.source();
    if (question.barrier !== this.barrier) await this.awaitImages(question);
    const digests = await this.digests(question);
    const { sizes, first, byPage, lineage } = question;
    const record = byPage ? await readRecords(this.ports, { sizes, first, count: 1 }) : new Uint8Array();
    const isUnchanged = lineage.length > 0 && (await this.isUnchanged(question));
    this.check(question);
    const isSteady = before === this.source();
    const equalAt = admin.status.diskNote?.equalAt ?? 0;
    return {
      ...{ digests, record, lineage: admin.generations?.lineage ?? [], isUnchanged: isSteady && isUnchanged },
      ...{ isPassive: isSteady && guest.has('passive') && !guest.isRepaired && sessions.receiving === null },
      ...{ equalAt, copiedAt: Math.max(equalAt, admin.disksCopiedAt) },
    };
  }

  private check(question: Question): void {
    const { generations, status } = this.ports.engine.vm.admin;
    const isSame = generations?.sizes.join() === question.sizes.join();
    if (question !== this.newest || !isSame || status.diskNote?.content !== 'whole') throw new Interrupted();
  }

  private async awaitImages(question: Question): Promise<void> {
    const { plane, now, sleep } = this.ports;
    for (const askedAt = now(); plane.progress().stream.writtenUntil <= askedAt; this.check(question))
      await sleep(bounds.scrubPollMs);
    this.barrier = question.barrier;
  }

  private async digests(question: Question): Promise<Uint8Array<ArrayBuffer>> {
    const { sizes, first, count, byPage, restMs } = question;
    const { disk, at } = locate(this.ports.disks(), sizes, first);
    this.check(question);
    await using image = await this.ports.files.open(disk);
    const found: string[] = [];
    while (found.length < count) {
      const { pages, holes } = await image.digest(at + found.length);
      found.push(byPage ? pages.toHex() : extentDigest(pages));
      found.push(...Array<string>(Math.min(holes, count - found.length)).fill(holeDigest));
      if (restMs > 0) await this.ports.sleep(restMs);
      this.check(question);
    }
    return Uint8Array.fromHex(found.join(''));
  }

  /** Changes whenever something other than the guest or the checkpoint stream may write the images. */
  private source(): string {
    const { guest, sessions } = this.ports.engine.vm;
    return [
      guest.runs,
      guest.summary.syncOp,
      guest.has('passive'),
      guest.isRepaired,
      sessions.receiving?.id,
    ].join();
  }

  /** The primary collects its own writes once all members have answered. A passive backup has no others. */
  private async isUnchanged({ first, lineage }: Question): Promise<boolean> {
    const { guest, sessions, admin } = this.ports.engine.vm;
    const generation = lineage.at(-1)![2];
    if (!guest.runs || guest.isRepaired || sessions.receiving !== null) return false;
    if (guest.has('passive') || this.ports.engine.role === 'primary') return true;
    const history = await inEngine(() => admin.marks.history(generation)).catch(() => null);
    if (history === null || commonGeneration(history.lineage, lineage) < generation) return false;
    return !history.runs.some(([start, count]) => start <= first && first < start + count);
  }
}

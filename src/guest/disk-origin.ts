/**
 * Whose disks a cold boot starts from. What clients were told last is on the disks of the member that served last, and
 * on those of the bootable members (bootable-set.ts).
 *
 * A primary serves only after a majority has noted it as the server of its view, so any later majority finds the
 * newest such note. While it serves, the note also follows its durable log position. The server is always the first to
 * know a note that names it. If it learns a newer one from others, its storage has been put back in time.
 * That position is one that the whole in-sync set had reached, so a bootable member whose log ends earlier was put back too.
 */
import type { NodeId } from '../consensus/types.js';
import type { DiskNote } from '../ports/disk-notes.js';
import type { GuestReport } from '../wire/engine-mail.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { BootableSet } from './bootable-set.js';
import { majorityOf } from './protection.js';
import type { MemberFacts } from './rank.js';
import { impairmentOf } from '../health/faults.js';

export interface DiskOrigin {
  /** null: no disks are proven to be the newest. */
  readonly member: NodeId | null;
  /** Who could bring that proof. */
  readonly awaited: readonly NodeId[];
  /** An operator has picked them, and given up all else. */
  readonly chosen: boolean;
}

type Served = Pick<GuestReport, 'servedView' | 'count' | 'servedOp'>;

/** Positive: `one` is of a later term of service than `other`. */
export function compareTerms(one: Served, other: Served): number {
  return one.servedView - other.servedView || one.count - other.count;
}

function isNewer(one: Served, than: Served): boolean {
  const order = compareTerms(one, than);
  if (order !== 0 || one.servedOp === null || than.servedOp === null) return order > 0;
  return one.servedOp > than.servedOp;
}

/**
 * The note of `self` after a peer's report. `recoveredOp`: where its log ended when it started. `synced`: its disks have
 * been in sync since.
 */
export function learnNote(
  note: DiskNote,
  report: GuestReport,
  self: NodeId,
  recoveredOp: Op,
  synced = false,
): DiskNote {
  if (!isNewer(report, note)) return note;
  const { servedView, count, server, chosen } = report;
  const servedOp = report.servedOp ?? 0;
  const forgotten = compareTerms(report, note) > 0 || servedOp > recoveredOp;
  const outdated = server === self && !chosen && forgotten && note.content === 'whole';
  return {
    ...note,
    servedView,
    count,
    servedOp,
    server,
    chosen,
    content: outdated ? 'outdated' : note.content,
    ...(!synced && servedOp > recoveredOp && note.content === 'whole' && { behind: true }),
  };
}

/**
 * As `self`, the primary of `view`, sees it. A note from before a member joined the view may have changed since.
 * `firstHost`: where the VM's first guest arrives from outside. Whatever the disks hold until then, it may be running elsewhere.
 */
export function diskOrigin(
  self: NodeId,
  view: View,
  members: readonly Pick<MemberFacts, 'node' | 'witness' | 'report' | 'overdue'>[],
  bootable: BootableSet,
  firstHost?: NodeId,
): DiskOrigin {
  const heard = new Map<NodeId, GuestReport>();
  for (const { node, report } of members) if (report?.view === view) heard.set(node, report);
  const hosts = members.filter(({ witness }) => !witness).map(({ node }) => node);
  const missing = hosts.filter((node) => !heard.has(node));
  if (heard.size < majorityOf(members.length)) return waitFor(missing);
  const notes = [...heard.values()];
  const last = notes.reduce((newest, each) => (isNewer(each, newest) ? each : newest));
  if (last.servedView > 0) {
    const server = heard.get(last.server);
    if (server !== undefined && last.chosen) return { member: last.server, awaited: [], chosen: true };
    // The only host's disks overwrite no others: whoever has replaced them has chosen.
    const usable = server?.disks === 'whole' || (server?.disks === 'outdated' && hosts.length === 1);
    const proven = usable && !notes.some((note) => isNewer(note, server));
    const overdue = members.every(({ node, overdue }) => node !== last.server || overdue);
    const candidate = last.chosen ? null : bestBootable(self, bootable, heard, last);
    if (candidate !== null && yields(server, overdue, heard.get(candidate)!, bootable))
      return from(candidate);
    return proven ? from(last.server) : waitFor([last.server]);
  }
  if (firstHost !== undefined) return heard.has(firstHost) ? from(firstHost) : waitFor([firstHost]);
  // The VM has never served. With an image on several hosts only an operator knows which is right.
  const [first, ...more] = hosts.filter((node) => heard.get(node)?.disks === 'whole');
  if (first !== undefined) return more.length === 0 ? from(first) : waitFor([first, ...more]);
  return missing.length > 0 || !hosts.includes(self) ? waitFor(missing) : from(self);
}

/** The one that is fittest to run the VM; of equals, `self`. `last`: the newest note. */
function bestBootable(
  self: NodeId,
  { members }: BootableSet,
  heard: ReadonlyMap<NodeId, GuestReport>,
  last: GuestReport,
): NodeId | null {
  const isProven = (node: NodeId): boolean => {
    const report = heard.get(node);
    // Only with the newest note does it know whether it is behind.
    return report?.disks === 'whole' && report.levelAt > 0 && !report.behind && !isNewer(last, report);
  };
  const impairment = (node: NodeId): number => impairmentOf(heard.get(node)!);
  const candidates = members.filter((node) => node !== last.server && isProven(node));
  const order = (a: NodeId, b: NodeId): number =>
    impairment(a) - impairment(b) || Number(b === self) - Number(a === self);
  return candidates.sort(order)[0] ?? null;
}

/** Whether a bootable member boots in the server's place. `server`: its report, if it is heard. */
function yields(
  server: GuestReport | undefined,
  overdue: boolean,
  candidate: GuestReport,
  bootable: BootableSet,
): boolean {
  if (server === undefined) return overdue;
  if (server.disks === 'whole') return impairmentOf(candidate) < impairmentOf(server);
  // An image that was replaced while the VM was off is what an operator may want to boot.
  return !(server.disks === 'outdated' && bootable.halted);
}

function from(member: NodeId): DiskOrigin {
  return { member, awaited: [], chosen: false };
}

function waitFor(awaited: readonly NodeId[]): DiskOrigin {
  return { member: null, awaited, chosen: false };
}

/**
 * Decides from whose disks a cold boot starts. The newest state that clients have seen is on the disks of the
 * member that served last (the server), and on those of the bootable members (bootable-set.ts).
 *
 * Each member stores a note (`DiskNote`): a record on its disk that names the server. A primary serves only
 * after a majority has stored a note that names it as the server of its view, so any later majority finds the
 * newest note. While the primary serves, the note also tracks its durable log position.
 *
 * The notes also expose storage that was rolled back. The server is always the first to know a note that
 * names it, so if it learns a newer one from others, its storage was rolled back. The entire in-sync set had
 * reached the note's log position, so a bootable member whose log ends earlier was rolled back too.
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
  /** The member whose disks boot; null: no member's disks are proven to be the newest. */
  readonly member: NodeId | null;
  /** The members that could prove whose disks are the newest, and for which the boot waits. */
  readonly awaited: readonly NodeId[];
  /** An operator has chosen these disks, and accepts the loss of any newer state. */
  readonly chosen: boolean;
}

type Served = Pick<GuestReport, 'servedView' | 'count' | 'servedOp'>;

/**
 * Orders two records of which member served last, by view and count. The result is positive if `one` is the
 * later.
 */
export function compareTerms(one: Served, other: Served): number {
  return one.servedView - other.servedView || one.count - other.count;
}

function isNewer(one: Served, than: Served): boolean {
  const order = compareTerms(one, than);
  if (order !== 0) return order > 0;
  return one.servedOp > than.servedOp;
}

/**
 * Returns the disk note (which member served last, and the state of the local disks) that `self` must store
 * after it has received a peer's report. `recoveredOp`: where its log ended when the daemon started.
 * `synced`: its disks have been in sync at some time since then.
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
  const { servedOp } = report;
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
 * Decides whose disks boot, as seen by `self`, the primary of `view`. Only reports from that view count,
 * because a member's record of who served last may have changed before it joined the view.
 *
 * `firstHost` is the member on which the VM's first guest arrives from outside Falcon. Until the VM has
 * served, only that member may start it: whatever the disks hold, the VM may still be running elsewhere.
 */
export function diskOrigin(
  self: NodeId,
  view: View,
  members: readonly Pick<MemberFacts, 'node' | 'witness' | 'report' | 'overdue'>[],
  bootable: BootableSet,
  firstHost?: NodeId,
): DiskOrigin {
  const reports = new Map<NodeId, GuestReport>();
  for (const { node, report } of members) if (report?.view === view) reports.set(node, report);
  const hosts = members.filter(({ witness }) => !witness).map(({ node }) => node);
  const missing = hosts.filter((node) => !reports.has(node));
  if (reports.size < majorityOf(members.length)) return waitFor(missing);
  const notes = [...reports.values()];
  const last = notes.reduce((newest, each) => (isNewer(each, newest) ? each : newest));
  if (last.servedView > 0) {
    const server = reports.get(last.server);
    if (server !== undefined && last.chosen) return { member: last.server, awaited: [], chosen: true };
    // With a single host, outdated disks cannot overwrite any others. Whoever replaced them meant to boot
    // them.
    const usable = server?.disks === 'whole' || (server?.disks === 'outdated' && hosts.length === 1);
    const proven = usable && !notes.some((note) => isNewer(note, server));
    const overdue = members.every(({ node, overdue }) => node !== last.server || overdue);
    const candidate = last.chosen ? null : bestBootable(self, bootable, reports, last);
    if (candidate !== null && replacesServer(server, overdue, reports.get(candidate)!, bootable))
      return from(candidate);
    return proven ? from(last.server) : waitFor([last.server]);
  }
  if (firstHost !== undefined) return reports.has(firstHost) ? from(firstHost) : waitFor([firstHost]);
  // The VM has never served. If several hosts have an image, only an operator knows which one is right.
  const [first, ...more] = hosts.filter((node) => reports.get(node)?.disks === 'whole');
  if (first !== undefined) return more.length === 0 ? from(first) : waitFor([first, ...more]);
  return missing.length > 0 || !hosts.includes(self) ? waitFor(missing) : from(self);
}

/**
 * Returns the least impaired bootable member whose disks are proven to be current, preferring `self` among
 * equals. `last` is the report with the newest record of which member served last.
 */
function bestBootable(
  self: NodeId,
  { members }: BootableSet,
  reports: ReadonlyMap<NodeId, GuestReport>,
  last: GuestReport,
): NodeId | null {
  const isProven = (node: NodeId): boolean => {
    const report = reports.get(node);
    // A member can know that its storage was rolled back (`behind`) only if it has the newest record of how
    // far the VM has served.
    return report?.disks === 'whole' && report.levelAt > 0 && !report.behind && !isNewer(last, report);
  };
  const impairment = (node: NodeId): number => impairmentOf(reports.get(node)!);
  const candidates = members.filter((node) => node !== last.server && isProven(node));
  const order = (a: NodeId, b: NodeId): number =>
    impairment(a) - impairment(b) || Number(b === self) - Number(a === self);
  return candidates.sort(order)[0] ?? null;
}

/**
 * Whether a bootable member boots in place of the member that served last. `server` is the latter's report,
 * or undefined if it has not reported in this view.
 */
function replacesServer(
  server: GuestReport | undefined,
  overdue: boolean,
  candidate: GuestReport,
  bootable: BootableSet,
): boolean {
  if (server === undefined) return overdue;
  if (server.disks === 'whole') return impairmentOf(candidate) < impairmentOf(server);
  // If the image that served last was replaced while the VM was off, an operator may want to boot it.
  return !(server.disks === 'outdated' && bootable.halted);
}

function from(member: NodeId): DiskOrigin {
  return { member, awaited: [], chosen: false };
}

function waitFor(awaited: readonly NodeId[]): DiskOrigin {
  return { member: null, awaited, chosen: false };
}

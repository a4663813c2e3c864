/** The scrub as status and `falcon verify --disks` show it. */
import type { ScrubPassStatus, ScrubStatus } from '../../api/admin/scrub-status.js';
import type { NodeId } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import { extentsOf, type Scrub } from './scrub.js';
import { differenceOf, dueForMs, noPlaces, type Pass } from '../../state/scrub-state.js';

/** null: the VM has one server. */
export function scrubStatus(scrub: Scrub): ScrubStatus | null {
  const { engine, nameOf, date } = scrub.ports;
  const now = date();
  const { state, servers } = scrub;
  const { complete, pass } = state;
  if (servers.length < 2) return null;
  const lateMs = dueForMs(state, now);
  const members = pass?.endedAt === null ? pass.members.filter((node) => servers.includes(node)) : servers;
  const isWanted = engine.role === 'primary' && (lateMs >= 0 || pass?.endedAt === null);
  return {
    completedAt: complete && new Date(complete.endedAt).toISOString(),
    overdue: lateMs > bounds.scrubOverdueMs,
    waitsFor: isWanted ? scrub.unready(members).map(nameOf) : [],
    lost: state.lost,
    pass: pass && passStatus(pass, nameOf, now),
  };
}

function passStatus(pass: Pass, nameOf: (node: NodeId) => string, now: number): ScrubPassStatus {
  const [source = 0, ...targets] = pass.members;
  const durationMs = (pass.endedAt ?? now) - pass.startedAt;
  return {
    number: pass.number,
    requested: pass.isRequested,
    ended: pass.endedAt !== null,
    percent: Math.floor((100 * pass.position) / extentsOf(pass)),
    results: targets.map((target) => {
      const { pages, first } = differenceOf(pass, source, target) ?? noPlaces;
      return { source: nameOf(source), target: nameOf(target), pages, first, durationMs };
    }),
    damaged: pass.repaired.map(nameOf),
    open: targets.filter((target) => differenceOf(pass, source, target)?.isOpen).map(nameOf),
    lost: pass.lost,
  };
}

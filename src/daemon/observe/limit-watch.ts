/** Journals it when the guest meets a limit that plain QEMU does not have (docs/concepts/limits.md). */
import { bounds } from '../../lib/bounds.js';
import type { Entry } from './recorder.js';

export interface LimitPorts {
  readonly counters: () => Readonly<Record<string, number>>;
  readonly isPrimary: () => boolean;
  readonly record: (entry: Entry) => void;
}

interface Limit {
  readonly counters: readonly string[];
  /** Follows a number. */
  readonly what: string;
  readonly reason: string;
}

const tableIsFull = 'with immediate output every connection needs a flow; raise vm.connectionsMax';

const limits: readonly Limit[] = [
  {
    counters: ['flows.forged'],
    what: 'frames of the guest were dropped',
    reason: 'their source address is not allowed; list it in vm.moreAddresses, or set that to null',
  },
  {
    counters: ['flows.stationsEvicted'],
    what: 'MAC addresses of the guest were forgotten',
    reason: 'it uses too many; such an address receives nothing until it sends again',
  },
  {
    counters: ['flows.evictedIdle', 'flows.evictedCrowd', 'flows.refusedFull'],
    what: 'connections were reset',
    reason: tableIsFull,
  },
  { counters: ['flows.cookiesSent'], what: 'SYNs were answered with a cookie', reason: tableIsFull },
  {
    counters: ['flows.fragmentsLost'],
    what: 'fragmented TCP segments were dropped',
    reason: 'their fragments were incomplete, overlapping or too many',
  },
  {
    counters: ['datagramsDropped'],
    what: 'datagrams were dropped',
    reason: 'they arrived faster than the guests took them',
  },
];

export class LimitWatch {
  private readonly ports: LimitPorts;
  private readonly seen = new Map<Limit, { readonly count: number; readonly quietUntil: number }>();

  constructor(ports: LimitPorts) {
    this.ports = ports;
  }

  /** What happens while a limit is quiet is counted in its next event. */
  look(now: number): void {
    const counters = this.ports.counters();
    for (const limit of limits) {
      const count = limit.counters.reduce((sum, name) => sum + (counters[name] ?? 0), 0);
      const before = this.seen.get(limit) ?? { count: 0, quietUntil: 0 };
      if (!this.ports.isPrimary()) {
        this.seen.set(limit, { ...before, count });
      } else if (count > before.count && now >= before.quietUntil) {
        this.seen.set(limit, { count, quietUntil: now + bounds.limitQuietMs });
        const detail = `${count - before.count} ${limit.what}`;
        this.ports.record({ source: 'replica', event: 'limit', detail, reason: limit.reason, failed: true });
      }
    }
  }
}

/** A replica that has just started is ready only when STP lets its taps forward. */
import { verdictOf } from '../../api/admin/protection.js';
import type { StatusRow } from '../../api/admin/status.js';
import { bounds } from '../../lib/bounds.js';
import { answered, primaryOf } from '../replicas.js';

const textFor = (node: string): string => `waiting for the spanning tree (STP) of the bridge on ${node}`;

/** null: no replica reports a blocked port. */
export function stpWaitText(rows: readonly StatusRow[]): string | null {
  const blocked = answered(rows).find(({ blockedPort }) => blockedPort !== undefined);
  return blocked === undefined ? null : textFor(blocked.node);
}

export class BridgeWait {
  private readonly wereBlocked = new Set<string>();

  /** Returns what is still waited for; null: nothing. The primary's verdict follows a port's state a little later. */
  awaited(rows: readonly StatusRow[]): string | null {
    const primary = primaryOf(rows);
    const members = primary === null ? [] : verdictOf(primary).members;
    const young = answered(rows).filter(({ uptimeMs }) => uptimeMs < bounds.forwardingWaitMs);
    for (const { node, blockedPort } of young) if (blockedPort !== undefined) this.wereBlocked.add(node);
    const isCutOff = (name: string): boolean =>
      members.some(({ node, reason }) => node === name && reason?.code === 'LAN_LINK_DOWN');
    const waits = young.find(
      ({ node, blockedPort }) => blockedPort !== undefined || (this.wereBlocked.has(node) && isCutOff(node)),
    );
    return waits === undefined ? null : textFor(waits.node);
  }
}

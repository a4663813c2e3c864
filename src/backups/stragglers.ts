/** The active backups in the in-sync set that output waits for, although f others cover it. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { hasMember } from '../guest/in-sync.js';
import { bounds } from '../lib/bounds.js';
import { isMember } from './backup.js';
import type { Backup } from './backup.js';
import { heldMs, neededOf } from './commit.js';
import type { BackupsFacts } from './types.js';

export class Stragglers {
  private behindSince = new Map<NodeId, Milliseconds>();
  private late: readonly NodeId[] = [];

  /** The data plane's progress must refer to the newest rule. */
  observe(backups: ReadonlyMap<NodeId, Backup>, facts: BackupsFacts): void {
    const { heldUnsaid, heldDiffering } = facts.progress;
    const ahead = [...backups].filter(
      ([peer, { state }]) => state === 'in-sync' && !hasMember(heldUnsaid | heldDiffering, peer),
    );
    const isNeedless = ahead.length >= neededOf(facts);
    const behind = [...backups].filter(
      ([peer, backup]) =>
        isNeedless &&
        isMember(backup) &&
        backup.loaded.kind === 'active' &&
        backup.incoming === null &&
        hasMember(heldUnsaid & ~heldDiffering, peer),
    );
    this.behindSince = new Map(behind.map(([peer]) => [peer, this.behindSince.get(peer) ?? facts.now]));
    this.late = [...this.behindSince]
      .filter(([, since]) => Math.min(facts.now - since, heldMs(facts)) > bounds.streamLateMs)
      .map(([peer]) => peer);
  }

  has(peer: NodeId): boolean {
    return this.late.includes(peer);
  }

  clear(): void {
    this.behindSince.clear();
    this.late = [];
  }
}

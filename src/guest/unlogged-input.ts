/**
 * Tracks whether this replica's guest may have consumed input that is in no log, and that other members of
 * the in-sync set therefore lack.
 *
 * A guest gets frames before they are committed, and a later primary may truncate them from the log. The
 * guest would still acknowledge those frames, although no backup will ever get them from the log. So if this
 * replica becomes primary, it relies only on backups that have loaded a checkpoint from it.
 *
 * A checkpoint passes such input on to its target, unless its source had already committed an in-sync set of
 * such backups. A checkpoint from a primary whose input bypasses the log always passes it on.
 */
import type { View } from '../wire/viewstamp.js';

export class UnloggedInput {
  private cause: 'cut' | 'bypass' | { readonly sourceView: View } | null = null;

  get isPossible(): boolean {
    return this.cause !== null;
  }

  logCut(): void {
    this.cause = 'cut';
  }

  booted(): void {
    this.cause = null;
  }

  /**
   * Called when the guest loads a checkpoint from the primary of `sourceView`. `setView` is the view of the
   * last in-sync set that the log recorded before that checkpoint.
   */
  loads(sourceView: View, setView: View | null): void {
    this.cause = setView === sourceView ? null : { sourceView };
  }

  /** Called when the guest loads a checkpoint from a primary whose input may bypass the log. */
  loadsUnlogged(): void {
    this.cause = 'bypass';
  }

  /** Called when a log entry of `view` for the in-sync set is committed. `own`: this replica proposed it. */
  setCommitted(view: View, own: boolean): void {
    if (own || (typeof this.cause === 'object' && this.cause?.sourceView === view)) this.cause = null;
  }
}

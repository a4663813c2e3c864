/**
 * Whether this replica's guest may have input that is in no log, and that other members of the in-sync set lack.
 *
 * A guest gets frames before their commit, and a later primary may cut them from the log. The guest would acknowledge them,
 * though no backup will ever get them from the log. So as a primary it relies only on backups that hold its own checkpoint.
 * A checkpoint passes such input on, unless its source had committed a set of such backups. That of a primary whose input
 * bypasses the log always does.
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

  /** The guest becomes a checkpoint of the primary of `sourceView`. `setView`: of the last in-sync entry before it. */
  loads(sourceView: View, setView: View | null): void {
    this.cause = setView === sourceView ? null : { sourceView };
  }

  /** The guest becomes a checkpoint of a primary whose input may bypass the log. */
  loadsUnlogged(): void {
    this.cause = 'bypass';
  }

  /** An in-sync entry of `view` is committed. `own`: this replica has proposed it. */
  setCommitted(view: View, own: boolean): void {
    if (own || (typeof this.cause === 'object' && this.cause?.sourceView === view)) this.cause = null;
  }
}

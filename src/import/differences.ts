/** How the imported VM differs from its source. Every step adds to one list, which the operator sees at the end. */
import { oneLine } from '../lib/one-line.js';

const kinds = ['read', 'changed', 'dropped', 'warning'] as const;

export class Differences {
  private readonly found: Record<(typeof kinds)[number], Map<string, number>> = {
    read: new Map(),
    changed: new Map(),
    dropped: new Map(),
    warning: new Map(),
  };

  /** Its content goes into the VM. A domain or an image may have named it, and not the operator. */
  read(file: string): void {
    this.found.read.set(file, 1);
  }

  /** The VM has something else in its place. */
  changed(what: string): void {
    this.add('changed', what);
  }

  /** The VM does not have it. */
  dropped(what: string): void {
    this.add('dropped', what);
  }

  /** Imported as it is, but probably not what the operator wants. */
  warning(what: string): void {
    this.add('warning', what);
  }

  lines(): string[] {
    return kinds.flatMap((kind) =>
      [...this.found[kind]].map(
        ([what, count]) => `${kind}: ${oneLine(what)}${count > 1 ? ` (${count} times)` : ''}`,
      ),
    );
  }

  private add(kind: (typeof kinds)[number], what: string): void {
    this.found[kind].set(what, (this.found[kind].get(what) ?? 0) + 1);
  }
}

/** How the imported VM differs from its source. Every step adds to one list, which the operator sees at the end. */
import { oneLine } from '../lib/one-line.js';

const kinds = ['read', 'assumed', 'changed', 'dropped', 'warning'] as const;

/** What the VM does not keep, and that holds data or keys, connects the VM or protects it. */
export interface Loss {
  /** For `--drop`. */
  readonly name: string;
  readonly what: string;
  /** How to keep it. */
  readonly otherwise: string | null;
}

export class Differences {
  readonly losses: Loss[] = [];
  private readonly found: Record<(typeof kinds)[number], Map<string, number>> = {
    read: new Map(),
    assumed: new Map(),
    changed: new Map(),
    dropped: new Map(),
    warning: new Map(),
  };

  /** Its content goes into the VM. A domain or an image may have named it, and not the operator. */
  read(file: string): void {
    this.found.read.set(file, 1);
  }

  /** The source does not specify it, and the old hypervisor may have decided otherwise. */
  assumed(what: string): void {
    this.add('assumed', what);
  }

  /** As `dropped`, and it needs the operator's consent. */
  lost(name: string, what: string, otherwise: string | null = null): void {
    this.losses.push({ name, what, otherwise });
    this.dropped(what);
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

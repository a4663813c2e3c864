import type { HardState } from '../consensus/types.js';

/** Where (view, votedFor) is kept. */
export interface HardStateStore {
  /** Resolves when the state is on disk. One write at a time; after a failure it is repeated with the same state. */
  write(state: HardState): Promise<void>;
}

/** What all steps of one import share. */
import type { Differences } from './differences.js';
import type { Progress } from '../lib/progress.js';
import type { Scratch } from './scratch.js';

export interface ImportContext {
  readonly scratch: Scratch;
  readonly progress: Progress;
  readonly differences: Differences;
}

/** Replaces src/operations/revert/repository-trial.ts: the repository takes any point. */
export * from '../../../../src/operations/revert/repository-trial.js';

export function tryRepository(): Promise<boolean> {
  return Promise.resolve(true);
}

export function undoNameIn(): Promise<string> {
  return Promise.resolve('before-revert');
}

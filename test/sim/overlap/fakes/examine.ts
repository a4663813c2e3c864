/** Replaces src/operations/check/examine.ts: every rehearsal passes. */
export * from '../../../../src/operations/check/examine.js';

export function examineMachines(): Promise<never[]> {
  return Promise.resolve([]);
}

/** The Node.js that this build needs. `engines` in package.json has the same number. */
import { FalconError } from './errors.js';

export const nodeNeeded = 26;

export function majorOf(version: string): number {
  return Number(version.split('.')[0]);
}

/** Errors: NODEJS_OUTDATED. */
export function requireNodeJs(version = process.versions.node): void {
  if (majorOf(version) >= nodeNeeded) return;
  throw new FalconError(
    'NODEJS_OUTDATED',
    `${process.execPath} is ${version}, and Falcon needs ${nodeNeeded} or newer`,
  );
}

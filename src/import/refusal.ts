/** The one error with which an import refuses its input. */
import { FalconError } from '../lib/errors.js';
import { oneLine } from '../lib/one-line.js';

export function refuse(reason: string, cause?: unknown): never {
  throw new FalconError('IMAGE_UNUSABLE', oneLine(reason), { cause });
}

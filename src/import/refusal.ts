/** The one error with which an import refuses its input. */
import { FalconError } from '../lib/errors.js';

export function refuse(reason: string, cause?: unknown): never {
  throw new FalconError('IMAGE_UNUSABLE', printable(reason), { cause });
}

/** Names come from foreign files, and must not carry terminal control sequences. */
export function printable(text: string): string {
  return text.replaceAll(/\p{Cc}+/gu, ' ');
}

/** Replaces src/api/archive/ask-repository.ts: the repository does not report its state. */
import { FalconError } from '../../../../src/lib/errors.js';

export * from '../../../../src/api/archive/ask-repository.js';

export function askRepository(target: string): Promise<never> {
  return Promise.reject(new FalconError('HOST_UNREACHABLE', `${target} does not answer`));
}

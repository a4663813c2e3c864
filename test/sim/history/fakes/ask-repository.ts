/** Replaces src/api/archive/ask-repository.ts: the same request, without a child process. */
import type { AskOptions } from '../../../../src/api/archive/ask-repository.js';
import type { RepositoryState, StateRequest } from '../../../../src/api/archive/repository-state.js';
import { parseTarget } from '../../../../src/api/archive/target.js';
import { repositoryStatus } from '../../../../src/operations/archive/repository-status.js';
import { track } from '../programs.js';

export * from '../../../../src/api/archive/ask-repository.js';

export function askRepository(
  target: string,
  request: StateRequest,
  { host = null }: AskOptions = {},
): Promise<RepositoryState> {
  return track(repositoryStatus({ target: parseTarget(target), host }, request));
}

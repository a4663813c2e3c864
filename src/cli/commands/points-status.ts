import {
  type RepositoryState,
  type StateRequest,
  stateRequestSchema,
} from '../../api/archive/repository-state.js';
import { parseTarget } from '../../api/archive/target.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { oneLine } from '../../lib/one-line.js';
import { repositoryStatus } from '../../operations/archive/repository-status.js';
import { cadenceText, retentionText } from '../../operations/observe/schedule-text.js';
import type { Command, Options } from '../command.js';

export const pointsStatus: Command = {
  name: 'points status',
  summary: "show a repository's owner, retention, schedule and standbys",
  about:
    'DIR is a repository, also as [USER@]HOST:/DIRECTORY. Only the owner may serve the VM and store points.',
  options: {
    forget: { type: 'string', value: 'CLUSTER', help: 'no longer expect this standby to follow' },
    json: { type: 'boolean', help: 'print a JSON object' },
    request: { type: 'string', value: 'JSON', help: 'for daemons and standbys: what to record first' },
    via: { type: 'string', value: 'HOST', help: 'the host that mounts DIR [this machine]' },
  },
  async run(given, options, output) {
    const place = { target: parseTarget(given), host: options.value('via') };
    const state = await repositoryStatus(place, requestOf(options));
    if (options.flag('json')) output.out(JSON.stringify(state));
    else for (const line of stateLines(state)) output.out(oneLine(line));
    return exitCodes.ok;
  },
};

/** Errors: USAGE. */
function requestOf(options: Options): StateRequest {
  const forget = options.value('forget');
  try {
    const given = JSON.parse(options.value('request') ?? '{}') as object;
    return stateRequestSchema.parse({ ...given, ...(forget !== null && { forget }) });
  } catch (error) {
    throw new FalconError('USAGE', '--request or --forget is not valid', { cause: error });
  }
}

function stateLines({ owner, former, retention, schedule, standbys }: RepositoryState): string[] {
  return [
    `owner: ${owner ?? 'unknown'}${former.length === 0 ? '' : `, after ${former.join(', ')}`}`,
    `retention: ${retentionText(retention)}`,
    `schedule: ${schedule === null ? 'none' : cadenceText(schedule)}`,
    ...standbys.map(
      ({ cluster, point, problem }) =>
        `standby: ${cluster} has ${point ?? 'no point'}${problem === null ? '' : `; ${problem}`}`,
    ),
  ];
}

import type { HealthState } from '../../api/admin/health.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { asFalconError } from '../../lib/errors.js';
import { checkHealth, type Health, healthLine } from '../../operations/observe/health.js';
import { findAll } from '../../operations/moved.js';
import type { Command } from '../command.js';

/** OK, WARNING, CRITICAL and UNKNOWN of the Monitoring Plugins interface. */
const pluginCodes: Readonly<Record<HealthState, number>> = {
  PROTECTED: 0,
  DEGRADED: 1,
  STOPPED: 1,
  UNPROTECTED: 2,
  DOWN: 2,
  UNKNOWN: 3,
};

export const health: Command = {
  name: 'health',
  summary: 'report in one line whether the VM is protected, for monitoring',
  about:
    'Prints the state, the reason, and what to do. The exit code is that of a monitoring plugin:\n\n' +
    '  0  PROTECTED    the VM tolerates as many host failures as designed\n' +
    '  1  DEGRADED     it tolerates fewer, but at least one\n' +
    '  1  STOPPED      it was shut down\n' +
    '  2  UNPROTECTED  it serves, and tolerates no host failure\n' +
    '  2  DOWN         it should serve, and does not\n' +
    '  3  UNKNOWN      the primary cannot be asked, or the check itself failed\n\n' +
    'A cluster on one machine is judged by the replicas that may fail, and tolerates no host failure.\n' +
    'A scheduled backup that has failed, is overdue or has a warning makes the exit code at least 1.\n' +
    'So does a scrub of the disks that is overdue, or has found damage on every server.',
  options: { json: { type: 'boolean', help: 'print state, reason, action and remedy as a JSON object' } },
  usageExit: pluginCodes.UNKNOWN,
  async run(directory, options, output) {
    const found = await check(directory);
    output.out(options.flag('json') ? JSON.stringify(found) : healthLine(found));
    return Math.max(
      pluginCodes[found.state],
      (found.backups ?? found.scrub) === undefined ? 0 : pluginCodes.DEGRADED,
    );
  },
};

async function check(directory: string): Promise<Health> {
  try {
    const { place, rows } = await findAll(openCluster(directory));
    return await checkHealth(place, rows);
  } catch (error) {
    const { code, message } = asFalconError(error);
    return { state: 'UNKNOWN', reason: `${code}: ${message}`, remedy: null };
  }
}

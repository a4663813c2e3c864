/** Starts, shuts down, reboots or backs up a VM, one at a time. These take minutes, so a request only begins them. */
import { openCluster } from '../hosts/open-cluster.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, exitCodes, FalconError } from '../lib/errors.js';
import { runScheduled } from '../operations/archive/schedule.js';
import { restartVm } from '../operations/lifecycle/restart-vm.js';
import { startCluster } from '../operations/lifecycle/start.js';
import { stopReplicas } from '../operations/lifecycle/stop.js';
import type { Output } from '../operations/output.js';
import type { ActionName, ActionView } from './schemas.js';

export type Operations = Readonly<Record<ActionName, (output: Output) => Promise<unknown>>>;

/** As `falcon up`, `down`, `reboot` and `backup` do them. */
export function operationsOn(directory: string): Operations {
  return {
    // The page shows the boot, and a server that is stopped meanwhile must not take the VM with it.
    async start(output) {
      if ((await startCluster(directory, { noWait: true }, output)) !== exitCodes.ok)
        throw new FalconError('START_FAILED', 'not all replicas have started');
    },
    shutdown: (output) => stopReplicas(directory, { node: null, graceMs: bounds.guestShutdownMs }, output),
    async reboot(output) {
      await restartVm(openCluster(directory), { how: 'reboot', timeoutMs: bounds.guestShutdownMs }, output);
      output.out('the VM is booting');
    },
    backup: (output) => runScheduled(openCluster(directory), false, output),
  };
}

export class VmActions {
  last: ActionView | null = null;
  private readonly operations: Operations;

  constructor(operations: Operations) {
    this.operations = operations;
  }

  /** Errors: CHANGE_REFUSED. */
  begin(name: ActionName): ActionView {
    // A backup runs in the primary's daemon, and never stands in the way of the others.
    if (this.last?.state === 'running' && (this.last.name !== 'backup' || name === 'backup'))
      throw new FalconError('CHANGE_REFUSED', `a ${this.last.name} is in progress`);
    let own: ActionView = {
      name,
      state: 'running',
      startedAt: new Date().toISOString(),
      detail: '',
      error: null,
    };
    const results: string[] = [];
    const update = (change: Partial<ActionView>): void => {
      if (this.last === own) this.last = own = { ...own, ...change };
    };
    const output: Output = {
      out: (line) => void results.push(line),
      say: (detail) => update({ detail }),
      meter: (meter) => update({ detail: meter?.text ?? '' }),
    };
    this.last = own;
    Promise.resolve(output)
      .then(this.operations[name])
      .then(
        () => update({ state: 'done', detail: results.join('; ') }),
        (error: unknown) => {
          const { code, message } = asFalconError(error);
          update({ state: 'failed', detail: results.join('; '), error: { code, message } });
        },
      );
    return own;
  }
}

/** Runs the actions on a VM, one at a time. They take minutes, so a request only begins them. */
import { openCluster } from '../hosts/open-cluster.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { runScheduled } from '../operations/archive/schedule.js';
import type { Output } from '../operations/output.js';
import { runFalcon } from './run-falcon.js';
import type { ActionInputs, ActionName, ActionView } from './schemas.js';

export type Operations = {
  readonly [Name in ActionName]: (output: Output, input: ActionInputs[Name]) => Promise<unknown>;
};

/** As the commands of `falcon` do them. */
export function operationsOn(directory: string): Operations {
  return {
    // The page shows the boot, and a server that is stopped meanwhile must not take the VM with it.
    start: (output, { node = null }) =>
      runFalcon(['up', directory, '--no-wait', ...(node === null ? [] : ['--node', node])], output),
    shutdown: (output, { force = false }) =>
      runFalcon(['down', directory, ...(force ? ['--force'] : [])], output),
    reboot: (output) => runFalcon(['reboot', directory], output),
    backup: (output) => runScheduled(openCluster(directory), false, output),
    snapshot: (output, { name }) => runFalcon(['snapshot', directory, name], output),
    revert: (output, { point }) => runFalcon(['revert', directory, point, '--yes'], output),
    insert: (output, { drive, iso }) =>
      runFalcon(['cdrom', 'insert', directory, '--drive', drive, '--iso', iso], output),
    eject: (output, { drive }) => runFalcon(['cdrom', 'eject', directory, '--drive', drive], output),
  };
}

export class VmActions {
  last: ActionView | null = null;
  private readonly operations: Operations;

  constructor(operations: Operations) {
    this.operations = operations;
  }

  /** Errors: CHANGE_REFUSED. */
  begin<Name extends ActionName>(name: Name, input: ActionInputs[Name]): ActionView {
    // A backup runs in the primary's daemon, and never stands in the way of the others.
    if (this.last?.state === 'running' && (this.last.name !== 'backup' || name === 'backup'))
      throw new FalconError('CHANGE_REFUSED', `another action (${this.last.name}) is in progress`);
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
    Promise.resolve()
      .then(() => this.operations[name](output, input))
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

/** Gives the event loop realtime priority, within the budget of the whole host (native/os/realtime_budget.h). */
import { closeSync, constants, openSync } from 'node:fs';
import { getSystemErrorName } from 'node:util';

import { loadNative } from '../../adapters/addon/native.js';
import { hostPath } from '../../adapters/host/host-directory.js';
import { ownGarbage } from '../../api/host/lifecycle.js';
import { messageOf } from '../../lib/errors.js';

/** The budget stays mapped for as long as the process lives, through all runs of its replica. */
let sharesBudget = false;

export function enterRealtime(warn: (text: string) => void): void {
  if (!loadNative().makeRealtime())
    return warn('no realtime scheduling: not permitted; a busy host can cost this replica its leadership');
  if (!process.execArgv.includes(ownGarbage))
    warn(`node was started without ${ownGarbage}: the event loop can occupy a CPU for 0.1 s at a time`);
  const failure = sharesBudget ? null : shareBudget();
  sharesBudget = failure === null;
  if (failure !== null) warn(`the realtime budget is not shared with this host's other VMs: ${failure}`);
}

/** Returns why it cannot; null: done. */
function shareBudget(): string | null {
  try {
    const path = hostPath('realtime');
    const fd = openSync(path, constants.O_RDWR | constants.O_CREAT, 0o600);
    const errno = loadNative().shareRealtimeBudget(fd);
    closeSync(fd);
    return errno === 0 ? null : `${path}: ${getSystemErrorName(-errno)}`;
  } catch (error) {
    return messageOf(error);
  }
}

/** What the unit runs to stop its replica, and afterwards. */
import { constants, writeSync } from 'node:fs';

import type { NodeConfig } from '../api/config/config.js';
import type { ClusterPlace } from '../api/directory/cluster.js';
import { hasGuest, noGuest, refuseSecondStart, type Say, stopKeepingGuests } from '../api/host/lifecycle.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, errnoOf, formatError } from '../lib/errors.js';
import { openFile } from '../lib/open-file.js';
import { monotonicMs, sleep } from '../lib/time.js';
import { LocalHost, tidyHost } from './local-host.js';
import { stopReason, type StopReason } from './unit.js';

/** A guest that has outlived its daemon keeps its taps and its memory, unless the host shuts down. */
export async function tidyUnit(place: ClusterPlace, node: NodeConfig, say: Say): Promise<void> {
  // The unit may have been refused because a replica runs that is none of its own.
  await refuseSecondStart(place, [node]);
  if (!hasGuest(place, node.name)) return tidyHost(place, node, noGuest, say);
  if (stopReason(place.config.cluster) === 'shutdown')
    return tidyHost(place, node, { cause: 'host-shutdown' }, say);
  say(`falcon: ${place.config.cluster}: QEMU stays for the next daemon; falcon down --force ends it`);
}

/** Waits until the daemon may stop (src/guest/departure.ts), and stops it. */
export async function leaveHost(place: ClusterPlace, node: NodeConfig, say: Say): Promise<void> {
  const host = new LocalHost(place, node, say);
  if (!(await host.fate()).running) return;
  const reason = stopReason(place.config.cluster);
  const tell = (text: string): void => {
    const line = `falcon: ${place.config.cluster}: ${text}`;
    say(line);
    if (reason === 'shutdown') toConsole(line);
  };
  try {
    await untilReady(host, reason, tell);
  } catch (error) {
    tell(formatError(error));
  }
  await stopKeepingGuests(place, [node], say);
}

/** Errors: those of the daemon, when it has not answered for bounds.departureGraceMs or has ended. */
async function untilReady(host: LocalHost, reason: StopReason, tell: Say): Promise<void> {
  let told = '';
  for (let heardAt = monotonicMs(); ; await sleep(bounds.departurePollMs)) {
    try {
      const { ready, text } = await host.ask('depart', { reason });
      heardAt = monotonicMs();
      if (text !== told) tell((told = text));
      if (ready) return;
    } catch (error) {
      const mayAnswer = reason === 'shutdown' && asFalconError(error).code === 'DAEMON_TIMEOUT';
      if (!mayAnswer || monotonicMs() - heardAt >= bounds.departureGraceMs) throw error;
    }
  }
}

/** A host without a console, or with one that is stuck, does without. */
function toConsole(line: string): void {
  try {
    using file = openFile('/dev/console', constants.O_WRONLY | constants.O_NOCTTY | constants.O_NONBLOCK);
    writeSync(file.fd, `${line}\n`);
  } catch (error) {
    if (errnoOf(error) === null) throw error;
  }
}

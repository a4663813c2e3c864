/** Journals the disruptions that a command decides for a replica whose daemon does not run. */
import { appendFileSync } from 'node:fs';

import type { RecordDisruption } from '../../guest/disruptions.js';
import { errnoOf } from '../../lib/errors.js';
import { disruptionEvent } from '../admin/events.js';
import { type ClusterPlace, nodePaths } from '../directory/cluster.js';

export function journalOfStopped({ directory }: ClusterPlace, node: string): RecordDisruption {
  return (record) => {
    const place = { at: new Date().toISOString(), node, view: 0, scope: 'service', afterMs: 0 };
    const line = `${JSON.stringify({ ...place, ...disruptionEvent(record, node) })}\n`;
    try {
      appendFileSync(nodePaths(directory, node).events, line, { mode: 0o600 });
    } catch (error) {
      // A full or missing volume must not keep an operator from stopping the guest.
      if (errnoOf(error) === null) throw error;
    }
  };
}

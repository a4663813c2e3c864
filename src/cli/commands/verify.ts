import { nodeNamed } from '../../api/cluster.js';
import { hasReadyGuest, verdictOf } from '../../api/protection.js';
import type { ReplicaStatus, VerifyResult } from '../../api/status.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { askPrimary, primaryOver } from '../../operations/replicas.js';
import type { Command } from '../command.js';
import { checkDisks } from '../disk-check.js';
import { verifyLines } from '../verify-printer.js';

export const verify: Command = {
  name: 'verify',
  summary: "compare backups' guests with the primary's",
  about:
    'Compares memory, devices and connections of two guests at one place of the log, and changes nothing. The service\n' +
    'stands still for a moment. Healthy guests differ somewhat: this tells how much and where, and judges nothing.\n\n' +
    'With --disks it looks for places that differ though nobody has written there. Where a third copy tells which one is\n' +
    'damaged, that is mended. The VM goes on meanwhile.',
  options: {
    disks: { type: 'boolean', help: 'compare the disks instead, and mend what is damaged' },
    node: { type: 'string', value: 'NODE', help: 'this backup alone, not every one with a whole guest' },
    json: { type: 'boolean', help: 'a list with one object for each backup' },
  },
  async run(directory, options, output) {
    const place = openCluster(directory);
    const node = options.value('node');
    if (node !== null) nodeNamed(place.config, node);
    const primary = await primaryOver(place, node, 'VERIFY_REFUSED');
    const json = options.flag('json');
    const targets = node === null ? wholeBackups(primary) : [node];
    if (options.flag('disks')) return checkDisks(place, primary.node, targets, json, output);
    const results: VerifyResult[] = [];
    try {
      for (const target of targets) {
        const waiting = setTimeout(() => output.say(`waiting for ${target} ...`), bounds.progressMs);
        try {
          const timeoutMs = bounds.adminVerifyMs;
          const ask = (host: string): Promise<unknown> =>
            place.host(host).ask('verify', { node: target }, { timeoutMs });
          const { result } = await askPrimary(place, target, 'VERIFY_REFUSED', ask, output.say);
          results.push(result as VerifyResult);
          if (!json) for (const line of verifyLines(result as VerifyResult)) output.out(line);
        } finally {
          clearTimeout(waiting);
        }
      }
    } finally {
      // What was found before one failed is found all the same.
      if (json && results.length > 0) output.out(JSON.stringify(results));
    }
    return exitCodes.ok;
  },
};

/** As the primary knows them, in the order of the configuration. */
function wholeBackups(primary: ReplicaStatus): string[] {
  const ready = verdictOf(primary).members.filter(hasReadyGuest);
  const whole = ready.map(({ node }) => node).filter((node) => node !== primary.node);
  if (whole.length === 0) throw new FalconError('VERIFY_REFUSED', 'no backup has a whole guest');
  return whole;
}

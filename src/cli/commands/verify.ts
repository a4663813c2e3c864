import type { DiskCheckResult } from '../../api/admin/scrub-status.js';
import type { VerifyResult } from '../../api/admin/status.js';
import { exitCodes } from '../../lib/errors.js';
import { verifyDisks, verifyGuests } from '../../operations/check/verify.js';
import { placesText } from '../../operations/observe/scrub-text.js';
import type { Command, Output } from '../command.js';
import { verifyLines } from '../verify-printer.js';

export const verify: Command = {
  name: 'verify',
  summary: "compare the backups' guests or disks with the primary's",
  about:
    'Compares memory, devices and connections of two guests at the same log position, and changes nothing.\n' +
    'The VM pauses briefly. Healthy guests differ somewhat, so it reports how much and where, without a\n' +
    'verdict. With `vm.backups: passive` the backup gets no input meanwhile, so they also differ by all that\n' +
    'clients have changed.\n\n' +
    'With --disks it runs the monthly scrub now, at full speed. That looks for silent corruption, and repairs it\n' +
    'where it is known which disk is damaged. The VM keeps running.',
  options: {
    disks: { type: 'boolean', help: 'compare the disks instead, and repair damage' },
    node: { type: 'string', value: 'NODE', help: 'only this backup [all with a ready guest]' },
    json: { type: 'boolean', help: 'a list with one object for each backup' },
  },
  async run(directory, options, output) {
    const node = options.value('node');
    if (options.flag('disks')) await compareDisks(directory, node, options.flag('json'), output);
    else await compareGuests(directory, node, options.flag('json'), output);
    return exitCodes.ok;
  },
};

async function compareGuests(
  directory: string,
  node: string | null,
  json: boolean,
  output: Output,
): Promise<void> {
  const results: VerifyResult[] = [];
  const onResult = (result: VerifyResult): void => {
    results.push(result);
    if (!json) for (const line of verifyLines(result)) output.out(line);
  };
  try {
    await verifyGuests(directory, { node, onResult }, output);
  } finally {
    // What was found before one failed is found all the same.
    if (json && results.length > 0) output.out(JSON.stringify(results));
  }
}

function compareDisks(directory: string, node: string | null, json: boolean, output: Output): Promise<void> {
  return verifyDisks(
    directory,
    {
      node,
      onCompared: ({ results, damaged, open }) => {
        if (json) output.out(JSON.stringify({ results, damaged, open }));
        else for (const result of results) output.out(resultLine(result));
      },
    },
    json ? { out: output.say, say: output.say } : output,
  );
}

function resultLine({ source, target, pages, first }: DiskCheckResult): string {
  if (pages === 0) return `the disks of ${target} are as ${source}'s`;
  return `${target} and ${source} differ in ${pages} ${pages === 1 ? 'page' : 'pages'} that the guest has not written: ${placesText({ pages, first })}`;
}

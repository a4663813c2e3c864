import type { DiskCheckResult, VerifyResult } from '../../api/status.js';
import { exitCodes } from '../../lib/errors.js';
import { verifyDisks, verifyGuests } from '../../operations/verify.js';
import type { Command, Output } from '../command.js';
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
      onCompared: (results, verdict) => {
        if (json) output.out(JSON.stringify({ results, ...verdict }));
        else for (const result of results) output.out(resultLine(result));
      },
    },
    json ? { out: output.say, say: output.say } : output,
  );
}

function resultLine({ source, target, pages, first }: DiskCheckResult): string {
  if (pages === 0) return `the disks of ${target} are as ${source}'s`;
  const places = first.map(({ disk, byte }) => `${disk} at byte ${byte}`).join(', ');
  const more = pages > first.length ? ', ...' : '';
  return `${target} and ${source} differ in ${pages} ${pages === 1 ? 'page' : 'pages'} that nobody has written: ${places}${more}`;
}

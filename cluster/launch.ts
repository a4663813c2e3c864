/** The launch script: one falcond per node of a cluster, on this machine. With --foreground it stays, and stops them when it is stopped. */
import { loadCluster } from '../src/api/directory/cluster.js';
import { type Command, helpRequested, parseCommandLine } from '../src/cli/command.js';
import { commandHelp } from '../src/cli/help.js';
import { endOf, launch, type Launched, takeBack } from '../src/hosts/launch.js';
import { bounds } from '../src/lib/bounds.js';
import { asFalconError, exitCodes, FalconError, formatError } from '../src/lib/errors.js';
import { Interrupt } from '../src/lib/interrupt.js';

const say = (line: string): void => void process.stderr.write(`${line}\n`);
const out = (line: string): void => void process.stdout.write(`${line}\n`);

const command: Command = {
  name: '',
  summary: 'start the replicas of a cluster on this machine',
  about:
    'Starts one falcond per node of the cluster in DIR on this machine, and makes the network namespaces that\n' +
    'its configuration names. Ends when every daemon answers; a failed start is taken back.\n\n' +
    'Environment: FALCON_DAEMON, another program to start in place of dist/src/daemon/main.js.',
  options: {
    foreground: { type: 'boolean', help: 'stay, and stop the daemons on ctrl-C' },
    only: { type: 'string', value: 'NODE', help: 'start this node alone' },
  },
  async run(directory, options) {
    const place = loadCluster(directory);
    using interrupt = new Interrupt();
    const launched = await launch(directory, options.value('only'), interrupt, { out, say });
    if (!options.flag('foreground')) return exitCodes.ok;
    await stay(launched, interrupt);
    await takeBack(
      place,
      launched.map(({ node }) => node),
      say,
    );
    interrupt.check();
    throw new FalconError('START_FAILED', 'all daemons have exited');
  },
};

/** Until a signal comes or no daemon is left; says when one ends. */
async function stay(started: readonly Launched[], interrupt: Interrupt): Promise<void> {
  const reported = new Set<Launched>();
  while (interrupt.signal === null && reported.size < started.length) {
    for (const one of started) {
      if (one.ended === null || reported.has(one)) continue;
      reported.add(one);
      say(`${endOf(one)} (${one.ended})`);
    }
    await interrupt.pause(bounds.pollMs);
  }
}

async function main(args: readonly string[]): Promise<number> {
  const parsed = parseCommandLine(command, args);
  if (parsed === helpRequested) {
    out(commandHelp(command, 'cluster/launch'));
    return exitCodes.ok;
  }
  return command.run(parsed.directory, parsed.options, { out, say });
}

try {
  process.exitCode = await main(process.argv.slice(2));
} catch (error) {
  say(formatError(error));
  process.exitCode = asFalconError(error).exit;
}

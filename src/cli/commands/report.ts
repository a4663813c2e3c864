import type { AdminInput } from '../../api/admin/admin-requests.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes } from '../../lib/errors.js';
import type { Command } from '../command.js';

export const report: Command = {
  name: 'report',
  summary: 'report a fault that an external monitor has detected',
  about:
    'For monitors such as smartd, a BMC or a rack sensor. Falcon reacts as if it had detected the fault\n' +
    "itself: a `fatal` host fault freezes that host's guest, and a `recoverable` one moves leadership away.\n" +
    'State that no other replica holds is never discarded.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'the affected replica' },
    scope: {
      type: 'string',
      choices: ['host', 'guest', 'service'],
      fallback: 'host',
      help: 'what has failed',
    },
    severity: {
      type: 'string',
      choices: ['corrected', 'recoverable', 'fatal', 'mended'],
      fallback: 'recoverable',
      help: "how serious it is; mended clears a host's fault",
    },
    source: { type: 'string', value: 'NAME', fallback: 'operator', help: 'the monitor that detected it' },
    detail: { type: 'string', value: 'TEXT', help: 'a description for people' },
  },
  async run(directory, options, output) {
    const cluster = openCluster(directory);
    const { name } = nodeNamed(cluster.config, options.needed('node'));
    const [scope, severity, source] = ['scope', 'severity', 'source'].map((key) => options.value(key));
    const detail = severity === 'mended' ? '' : options.needed('detail');
    await cluster.host(name).ask('report', { scope, severity, source, detail } as AdminInput<'report'>);
    output.out(`${name} has received the report; falcon events shows what it does`);
    return exitCodes.ok;
  },
};

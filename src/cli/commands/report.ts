import type { AdminInput } from '../../api/admin-requests.js';
import { nodeNamed } from '../../api/cluster.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes } from '../../lib/errors.js';
import type { Command } from '../command.js';

export const report: Command = {
  name: 'report',
  summary: 'tell a replica of trouble that another program has noticed',
  about:
    'For monitors that Falcon does not know: smartd, a management controller, a rack sensor. What is done is the same as if Falcon\n' +
    'had noticed it: with `fatal` trouble of a host its guest is frozen, with `recoverable` trouble another member leads. Nothing is\n' +
    'given up that nobody else has.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'whose host, guest or service' },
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
      help: 'how bad it is; mended: the trouble of the host is over',
    },
    source: { type: 'string', value: 'NAME', fallback: 'operator', help: 'who has noticed it' },
    detail: { type: 'string', value: 'TEXT', help: 'what it is, for people' },
  },
  async run(directory, options, output) {
    const cluster = openCluster(directory);
    const { name } = nodeNamed(cluster.config, options.needed('node'));
    const [scope, severity, source] = ['scope', 'severity', 'source'].map((key) => options.value(key));
    const detail = severity === 'mended' ? '' : options.needed('detail');
    await cluster.host(name).ask('report', { scope, severity, source, detail } as AdminInput<'report'>);
    output.out(`${name} has heard of it; falcon events says what is done`);
    return exitCodes.ok;
  },
};

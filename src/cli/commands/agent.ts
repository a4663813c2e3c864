import { type AdminParams, agentCommandSchema } from '../../api/admin/admin-requests.js';
import { parse } from '../../api/schema.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { escapeControls } from '../../lib/one-line.js';
import { askGuestAgent } from '../../operations/observe/agent.js';
import type { Command } from '../command.js';
import { parseTimeout } from './down.js';

export const agent: Command = {
  name: 'agent',
  summary: 'pass a request to the guest agent',
  about:
    'REQUEST is a command of the QEMU guest agent, such as guest-get-osinfo, or JSON with "execute" and "arguments".\n' +
    'Prints the reply as JSON, once a failover can no longer undo the request. It needs vm.ready: agent.',
  operand: 'REQUEST',
  options: {
    timeout: {
      type: 'string',
      value: 'SECONDS',
      fallback: String(bounds.agentRequestMs / 1000),
      help: 'how long the agent may take',
    },
  },
  async run(directory, options, output) {
    const request = parseRequest(options.needed('REQUEST'));
    const timeoutMs = parseTimeout(options.needed('timeout'));
    if (timeoutMs === 0) throw new FalconError('USAGE', '--timeout must be at least 1 second');
    output.out(escapeControls(await askGuestAgent(openCluster(directory), { ...request, timeoutMs })));
    return exitCodes.ok;
  },
};

function parseRequest(text: string): Omit<AdminParams<'agent'>, 'timeoutMs'> {
  try {
    return parse(agentCommandSchema.strict(), /^[\w-]+$/.test(text) ? { execute: text } : JSON.parse(text));
  } catch (error) {
    const example = '{"execute": "guest-exec", "arguments": {"path": "/bin/true"}}';
    throw new FalconError('USAGE', `REQUEST must be a command's name, or JSON like ${example}`, {
      cause: error,
    });
  }
}

/** A request to the guest agent, wherever the VM runs. */
import type { AdminParams } from '../../api/admin/admin-requests.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, type ErrorCode, FalconError } from '../../lib/errors.js';
import { requirePrimary } from '../replicas.js';

const lostContact: readonly ErrorCode[] = ['DAEMON_UNREACHABLE', 'DAEMON_TIMEOUT', 'HOST_UNREACHABLE'];

/** Returns the agent's reply as JSON text. Errors: those of the admin request `agent`. */
export async function askGuestAgent(cluster: OpenCluster, request: AdminParams<'agent'>): Promise<string> {
  const { node } = await requirePrimary(cluster, 'AGENT_UNAVAILABLE', 'there is no primary now');
  try {
    const timeoutMs = request.timeoutMs + bounds.agentFirstAnswerMs + bounds.adminSyncMs;
    return (await cluster.host(node).ask('agent', request, { timeoutMs })).reply;
  } catch (error) {
    const { code, detail } = asFalconError(error);
    if (code === 'NOT_PRIMARY')
      throw new FalconError('AGENT_UNAVAILABLE', `the VM does not run on ${node} now`);
    if (!lostContact.includes(code)) throw error;
    throw new FalconError(code, `${detail}; the request may or may not have run`, { cause: error });
  }
}

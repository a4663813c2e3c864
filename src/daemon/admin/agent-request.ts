/**
 * Passes an operator's request to the guest agent.
 *
 * Like console input, the request reaches only the primary's guest and is in no log. Its reply therefore waits until
 * every in-sync backup has a checkpoint from after it (src/engine/backups/input-barrier.ts). It is never repeated.
 */
import type { GuestAgent } from '../../adapters/qemu/guest-agent.js';
import type { AdminParams, AdminResult } from '../../api/admin/admin-requests.js';
import type { ReplicatedVm } from '../../engine/replicated-vm.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';

export interface AgentPorts {
  readonly vm: Pick<ReplicatedVm, 'hasConsole' | 'afterInput'>;
  /** Of the QEMU that runs now. */
  agent(): Pick<GuestAgent, 'responds' | 'pass'> | null;
}

const reservedCommands: readonly (readonly [command: RegExp, why: string])[] = [
  [/^guest-shutdown$/, 'use falcon down or falcon reboot'],
  [/^guest-suspend-/, 'a suspended guest cannot be protected'],
  [
    /^guest-fsfreeze-(freeze|thaw)/,
    'Falcon freezes file systems for its backups, and thaws any other freeze',
  ],
];

/** Errors: REQUEST_INVALID, REQUEST_TOO_LARGE, NOT_PRIMARY, AGENT_UNAVAILABLE, AGENT_TIMEOUT, AGENT_FAILED, LEADERSHIP_LOST. */
export async function askAgent(
  ports: AgentPorts,
  { timeoutMs, ...request }: AdminParams<'agent'>,
): Promise<AdminResult<'agent'>> {
  const { vm } = ports;
  const [, why] = reservedCommands.find(([command]) => command.test(request.execute)) ?? [];
  if (why !== undefined)
    throw new FalconError('REQUEST_INVALID', `${request.execute} is not passed on: ${why}`);
  if (Buffer.byteLength(JSON.stringify(request)) > bounds.agentRequestMaxBytes)
    throw new FalconError('REQUEST_TOO_LARGE', `it may have ${bounds.agentRequestMaxBytes} bytes`);
  const requireVm = (): void => {
    if (!vm.hasConsole) throw new FalconError('NOT_PRIMARY', 'its guest is not the VM');
  };
  requireVm();
  const agent = ports.agent();
  if (agent === null) throw new FalconError('AGENT_UNAVAILABLE', 'vm.ready is not "agent", or no guest runs');
  // A request to an agent that has stopped would wait in the channel, and run when that starts again.
  if (!(await agent.responds(Math.min(timeoutMs, bounds.agentFirstAnswerMs))))
    throw new FalconError('AGENT_UNAVAILABLE', 'it does not respond');
  requireVm();

  // A request that fails may have changed the guest too.
  const outcome = await agent.pass(request, timeoutMs).catch(asFalconError);
  if (outcome instanceof FalconError && outcome.code === 'AGENT_UNAVAILABLE') throw outcome;
  const isSameGuest = (): boolean => vm.hasConsole && ports.agent() === agent;
  if (!(isSameGuest() && (await vm.afterInput()) && isSameGuest()))
    throw new FalconError(
      'LEADERSHIP_LOST',
      'the VM has failed over or restarted, and may or may not have the effects of the request',
    );
  if (outcome instanceof FalconError) throw outcome;
  return { reply: outcome };
}

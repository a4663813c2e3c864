/**
 * Power by Redfish: `redfish://USER@ADDRESS[:PORT][?insecure=true][&system=ID]`. `insecure` skips the
 * certificate check, since most BMCs ship with a self-signed one. Any host at that address is then trusted.
 */
import { isRecord } from '../api/schema.js';
import type { Power } from '../fleet/types.js';
import { bounds } from '../lib/bounds.js';
import { pause, retrying, TransientError, UnconfirmedError } from './bmc-retry.js';
import type { PowerControl } from './providers.js';
import { BadRequestError, RedfishClient, type Resource } from './redfish-client.js';

/** In order of preference. The graceful types need an operating system that responds. */
const restartTypes = ['ForceRestart', 'PowerCycle'];
const failedTaskStates: readonly unknown[] = ['Exception', 'Killed', 'Cancelled'];

interface System {
  readonly power: Power;
  readonly action: Resource;
  readonly target: string;
}

export class RedfishPower implements PowerControl {
  private readonly client: RedfishClient;
  private readonly named: string | null;
  private path: string | null = null;

  constructor(url: URL, password: string) {
    this.client = new RedfishClient(url, password);
    this.named = url.searchParams.get('system');
  }

  async status(signal: AbortSignal): Promise<Power> {
    return (await this.system(signal)).power;
  }

  async off(signal: AbortSignal): Promise<void> {
    const { target } = await this.system(signal);
    await this.client.send(target, { ResetType: 'ForceOff' }, signal);
  }

  async reset(signal: AbortSignal): Promise<void> {
    const { action, target, power } = await this.system(signal);
    // Somebody may be working on it, and a power cycle would start it.
    if (power === 'off') throw new Error('the host is powered off');
    const offered = (await this.offeredTypes(action, signal)) ?? restartTypes;
    const usable = restartTypes.filter((type) => offered.includes(type));
    for (const type of usable) {
      try {
        return await this.command(target, type, signal);
      } catch (error) {
        if (!(error instanceof BadRequestError) || type === usable.at(-1)) throw error;
      }
    }
    if (!offered.includes('ForceOff') || !offered.includes('On'))
      throw new Error(`the BMC offers no forced reset, only: ${offered.join(', ')}`);
    await this.offAndOn(target, signal);
  }

  private async offAndOn(target: string, signal: AbortSignal): Promise<void> {
    await this.command(target, 'ForceOff', signal).catch((error: unknown) => {
      if (!(error instanceof UnconfirmedError)) throw error;
    });
    while ((await retrying(() => this.status(signal), signal)) !== 'off')
      await pause(bounds.powerPollMs, signal);
    await retrying(async () => {
      if ((await this.status(signal)) === 'off') await this.command(target, 'On', signal);
    }, signal);
  }

  /** A service that responds with 202 can still refuse the command, through its task. */
  private async command(target: string, type: string, signal: AbortSignal): Promise<void> {
    const { status, headers } = await this.client.send(target, { ResetType: type }, signal);
    if (status !== 202 || headers.location === undefined) return;
    do {
      const task = await this.client.send(headers.location, null, signal).catch((error: unknown) => {
        if (error instanceof BadRequestError) throw error;
        // Services delete finished tasks.
        return null;
      });
      const state = task?.body?.['TaskState'];
      if (failedTaskStates.includes(state))
        throw new TransientError(`${type}: the task ended as ${String(state)}`);
      if (state === 'Completed' || (task?.status !== 202 && state === undefined)) return;
    } while (await pause(bounds.powerPollMs, signal));
  }

  /** null: the service does not list them. */
  private async offeredTypes(action: Resource, signal: AbortSignal): Promise<string[] | null> {
    let types = listOf(action['ResetType@Redfish.AllowableValues']);
    const link = action['@Redfish.ActionInfo'];
    if (types.length === 0 && typeof link === 'string') {
      const info = await this.client.get(link, signal).catch((): Resource => ({}));
      const parameter = listOf(info['Parameters'])
        .filter(isRecord)
        .find((one) => one['Name'] === 'ResetType');
      types = listOf(parameter?.['AllowableValues']);
    }
    return types.length === 0 ? null : types.map(String);
  }

  private async system(signal: AbortSignal): Promise<System> {
    this.path ??= await this.findSystem(signal);
    const { Actions: actions, PowerState: says } = await this.client.get(this.path, signal);
    const action = isRecord(actions) ? actions['#ComputerSystem.Reset'] : null;
    if (!isRecord(action) || typeof action['target'] !== 'string')
      throw new Error('the system cannot be reset by Redfish');
    return {
      power: says === 'On' ? 'on' : says === 'Off' ? 'off' : 'unknown',
      action,
      target: action['target'],
    };
  }

  /** One control may have many machines behind it, and switching another one off would be worse than none. */
  private async findSystem(signal: AbortSignal): Promise<string> {
    const root = await this.client.get('/redfish/v1', signal);
    const members: string[] = [];
    let total = 0;
    let next: unknown = pathIn(root['Systems']);
    for (let pages = 0; typeof next === 'string' && next !== ''; pages++) {
      if (pages === bounds.redfishPagesMax) throw new Error('the list of systems has too many pages');
      const page = await this.client.get(next, signal);
      members.push(...listOf(page['Members']).map(pathIn));
      total = Math.max(total, members.length, Number(page['Members@odata.count']) || 0);
      next = page['Members@odata.nextLink'];
    }
    const { named } = this;
    const fitting = members.filter((path) =>
      named === null ? total === 1 : path.endsWith(`/${named}`) || path.endsWith(`/${named}/`),
    );
    if (fitting.length !== 1)
      throw new Error(`the control has ${total} systems; ?system=ID names one: ${members.join(', ')}`);
    return fitting[0]!;
  }
}

function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

function pathIn(link: unknown): string {
  const path = isRecord(link) ? link['@odata.id'] : null;
  if (typeof path !== 'string' || !path.startsWith('/'))
    throw new Error('what answers is no Redfish service');
  return path;
}

/** CPUs in a fleet. Hosts are probed when it matters, because microcode, kernel and QEMU updates change what they support. */
import { parseConfig } from '../../api/config/config.js';
import type { FleetStatus, FleetVm } from '../../api/admin/fleet.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import type { CpuHost } from '../../hosts/cpu-host.js';
import type { HostSession } from '../../hosts/session.js';
import { sessionWith } from '../../hosts/sessions.js';
import { bounds } from '../../lib/bounds.js';
import {
  cpuMismatch,
  type CpuReport,
  type CpuSpec,
  dependsOnHost,
  isVcpu,
  type Vcpu,
} from '../../lib/cpu.js';
import { asFalconError, messageOf } from '../../lib/errors.js';
import { requireCpu } from '../create/cpu-choice.js';
import type { Output } from '../output.js';

/** The manager's choice of hosts, leaving some out. Errors: CHANGE_REFUSED if too few remain. */
type Place = (except: readonly string[]) => Promise<readonly string[]>;

type Report = (host: string) => Promise<CpuReport | null>;

/**
 * Hosts for a new VM that can all run `spec` and continue each other's guests. If there are not enough, it returns the
 * manager's first choice, for which `falcon init` then falls back to emulation or names what is lacking.
 */
export async function placeByCpu(
  spec: CpuSpec,
  { place, hostNamed }: { readonly place: Place; readonly hostNamed: (name: string) => CpuHost },
  { say }: Pick<Output, 'say'>,
): Promise<readonly string[]> {
  const first = await place([]);
  if (!dependsOnHost(spec)) return first;
  const reports = new Map<string, Promise<CpuReport | null>>();
  const unprobed = (error: unknown): CpuReport => ({ problem: `cannot be probed: ${messageOf(error)}` });
  const report: Report = (name) => {
    const known = reports.get(name) ?? hostNamed(name).cpu(spec).catch(unprobed);
    reports.set(name, known);
    return known;
  };
  /** Hosts that cannot run the VM, or that too few others are compatible with. */
  const useless = new Map<string, string>();
  /** Hosts that are incompatible with `anchor`, the best host that is not useless. */
  const unlike = new Map<string, string>();
  let anchor: string | null = null;
  let chosen: readonly string[] | null = first;
  for (;;) {
    if (chosen === null) {
      if (anchor === null || unlike.size === 0) return first;
      useless.set(anchor, 'has too few hosts with a compatible CPU');
      unlike.clear();
    } else {
      anchor = chosen[0] ?? null;
      const misfit = await firstMisfit(chosen, report);
      if (misfit === null) break;
      (misfit.runs ? unlike : useless).set(misfit.name, misfit.why);
    }
    chosen = await placeWithout(place, [...useless.keys(), ...unlike.keys()]);
  }
  for (const [name, why] of [...useless, ...unlike]) say(`skipped: ${name} ${why}`);
  return chosen;
}

/** null: too few hosts remain. */
async function placeWithout(place: Place, except: readonly string[]): Promise<readonly string[] | null> {
  try {
    return await place(except);
  } catch (error) {
    if (asFalconError(error).code === 'CHANGE_REFUSED') return null;
    throw error;
  }
}

/** The first host that cannot run the VM, or that `runs` it and is incompatible with a host before it. */
async function firstMisfit(
  names: readonly string[],
  report: Report,
): Promise<{ readonly name: string; readonly why: string; readonly runs: boolean } | null> {
  const reports = await Promise.all(names.map(async (name) => [name, await report(name)] as const));
  const accepted = new Map<string, Vcpu>();
  for (const [name, own] of reports) {
    if (own === null) continue;
    if (!isVcpu(own)) return { name, why: own.problem, runs: false };
    for (const [other, theirs] of accepted) {
      const back = cpuMismatch(own, theirs);
      const why = cpuMismatch(theirs, own) ?? (back && `could not fail over to ${other}, which ${back}`);
      if (why !== null) return { name, why, runs: true };
    }
    accepted.set(name, own);
  }
  return null;
}

/** Names the fleet's VMs that a new host cannot take, and why. It may still serve others, so this refuses nothing. */
export async function reportUnfitVms(
  host: CpuHost,
  { hosts, vms }: Pick<FleetStatus, 'hosts' | 'vms'>,
  { say }: Pick<Output, 'say'>,
): Promise<void> {
  for (const { name, reach, provider } of hosts) {
    if (provider !== 'kvm') continue;
    const session = sessionWith(reach);
    for (const vm of vms) {
      const member = memberToAsk(vm);
      if (member?.host !== name) continue;
      try {
        await requireCpuOfVm(host, session, { cluster: vm.cluster, node: member.node });
      } catch (error) {
        const { code, detail } = asFalconError(error);
        const unfit = code === 'CPU_UNSUPPORTED' || code === 'CPU_MISMATCH';
        say(`${host.name} ${unfit ? 'cannot take' : 'was not checked for'} ${vm.name}: ${code}: ${detail}`);
      }
    }
  }
}

function memberToAsk({ members }: FleetVm): FleetVm['members'][number] | undefined {
  const present = members.filter(({ state }) => state !== 'away');
  return present.find(({ state }) => state === 'serves') ?? present[0] ?? members[0];
}

async function requireCpuOfVm(
  host: CpuHost,
  session: HostSession,
  member: { readonly cluster: string; readonly node: string },
): Promise<void> {
  const timeoutMs = bounds.adminSlowMs;
  const { vm, nodes } = parseConfig(await session.request('config', member, timeoutMs));
  if (vm.kind !== 'qemu' || !dependsOnHost(vm)) return;
  // A VM with one replica moves by a cold boot.
  if (nodes.length === 1) return requireCpu(host, vm, null);
  const request = { ...member, method: 'status', params: {}, timeoutMs };
  const [status] = await Promise.allSettled([session.request('ask', request, timeoutMs)]);
  // The model can be tried even if the replica is down.
  const guest = status.status === 'fulfilled' ? (status.value as ReplicaStatus).cpu : null;
  await requireCpu(host, vm, guest ?? null);
  if (status.status === 'rejected') throw status.reason;
}

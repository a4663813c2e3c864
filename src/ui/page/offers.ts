/** What the page offers to do to a VM now: why a button is disabled, and what it warns of. */
import type { ActionName, HostView, OutageView, VmView } from '../schemas.js';
import { listed } from './format.js';

export type OfferName = ActionName | 'transfer';

export interface Offer {
  readonly label: string;
  /** null: it can be done now. */
  readonly whyNot: string | null;
  /** The text of the confirmation. Absent: there is none. */
  readonly consequence?: string;
  /** It interrupts the service, or discards state. */
  readonly isDestructive?: boolean;
  readonly cutsPower?: boolean;
}

export const actionLabels: Readonly<Record<ActionName, string>> = {
  start: 'Start',
  shutdown: 'Shut down',
  reboot: 'Reboot',
  backup: 'Back up',
  snapshot: 'Take snapshot',
  revert: 'Revert',
  insert: 'Insert',
  eject: 'Eject',
};

/** `subject`: the host, point or drive that it is about; empty: the VM. */
export function offerOf(vm: VmView, name: OfferName, subject: string): Offer {
  const offer = offers[name](vm, subject);
  return { ...offer, whyNot: whyNothing(vm, name) ?? offer.whyNot };
}

function whyNothing({ health, action, standby }: VmView, name: OfferName): string | null {
  if (action?.state === 'running' && (action.name !== 'backup' || name === 'backup'))
    return `${actionLabels[action.name]} is in progress`;
  if (standby !== null) return 'This is a standby. Promote it with falcon up --promote';
  return health.state === 'UNKNOWN' ? 'The state of the VM is not known' : null;
}

const offers: Readonly<Record<OfferName, (vm: VmView, subject: string) => Offer>> = {
  start: (vm, node) => {
    if (node !== '') return { label: 'Start replica', whyNot: null };
    const isOff = vm.health.state === 'STOPPED' || !replicasRun(vm);
    return { label: 'Start', whyNot: isOff ? null : 'The VM is started' };
  },
  shutdown: (vm) => {
    const isForced =
      vm.outage !== null &&
      vm.outage.cause !== 'stopped' &&
      (vm.primary === null || vm.outage.cause === 'waiting' || vm.outage.cause === 'stalled');
    return {
      label: isForced && replicasRun(vm) ? 'Force off' : 'Shut down',
      whyNot: replicasRun(vm) ? whyNotAllHosts(vm) : 'No replica runs',
      consequence: isForced
        ? `The guest cannot shut down cleanly now, so this is like a power cut. ${discarded(vm.outage)}All replicas stop.`
        : `${discarded(vm.outage)}Clients lose their connections. All replicas stop, unless the guest ignores its power button.`,
      cutsPower: isForced,
      isDestructive: true,
    };
  },
  reboot: (vm) => ({
    label: 'Reboot',
    whyNot: whyNotServing(vm),
    consequence:
      'Clients lose their connections until the guest has booted. The VM is unprotected until its backups are in sync again.',
    isDestructive: true,
  }),
  backup: (vm) => ({
    label: 'Back up',
    whyNot: whyNoPrimary(vm) ?? (vm.backups === null ? 'Set a target with falcon schedule' : null),
  }),
  snapshot: (vm) => ({
    label: 'Take snapshot',
    whyNot: vm.health.state === 'STOPPED' ? null : whyNotServing(vm),
    consequence: 'It stores the disks as they are now, but not the memory. The VM keeps serving.',
  }),
  revert: (vm) => ({
    label: 'Revert',
    whyNot: (vm.health.state === 'STOPPED' ? null : whyNotServing(vm)) ?? whyNotAllHosts(vm),
    consequence:
      'The guest shuts down, or has its power cut if it ignores that, and clients lose their connections. Its disks lose all that was written since that point. ' +
      'They are first stored as a snapshot, so you can undo the revert.',
    isDestructive: true,
  }),
  insert: (vm) => ({
    label: 'Insert',
    whyNot: whyNotServing(vm),
    consequence: 'The image is copied to the hosts. The VM keeps serving.',
  }),
  eject: (vm) => ({
    label: 'Eject',
    whyNot: whyNotServing(vm),
    consequence: 'Programs in the guest that still read from it get errors.',
  }),
  transfer: (vm, node) => {
    const { standing } = vm.hosts.find(({ name }) => name === node) ?? {};
    // A spare backup is out of sync by design, and the transfer resyncs it.
    const isReady = standing === 'in-sync' || standing === 'out-of-sync';
    return {
      label: 'Make primary',
      whyNot: whyNoPrimary(vm) ?? (isReady ? null : `${node} is not ready to serve`),
      consequence: 'Clients keep their connections and see a short pause.',
    };
  },
};

function discarded(outage: OutageView | null): string {
  if (outage === null || outage.memory === 'lost') return '';
  const kept =
    outage.keptOn.length === 0
      ? 'any memory that is kept'
      : `the memory that is kept on ${listed(outage.keptOn)}`;
  return `It discards ${kept}, and the VM will no longer continue from it. `;
}

function replicasRun({ hosts }: VmView): boolean {
  return hosts.some(({ replica }) => replica !== null);
}

/** Its replica runs, and only this machine's ssh does not get there. */
export function lacksSsh({ connected, error }: HostView): boolean {
  return connected && error?.code === 'HOST_UNREACHABLE';
}

function whyNotAllHosts({ hosts }: VmView, among = hosts): string | null {
  const names = among.filter(lacksSsh).map(({ name }) => name);
  return names.length === 0 ? null : `This host has no ssh access to ${listed(names)}`;
}

function whyNoPrimary(vm: VmView): string | null {
  if (vm.primary === null) return 'No primary runs';
  return whyNotAllHosts(
    vm,
    vm.hosts.filter(({ name }) => name === vm.primary),
  );
}

function whyNotServing(vm: VmView): string | null {
  return vm.outage === null ? whyNoPrimary(vm) : 'The VM is not serving';
}

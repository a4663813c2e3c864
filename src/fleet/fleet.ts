/**
 * The fleet, as its log makes it: a function from entries to state. Every member of the manager applies the same entries, and comes to the
 * same state; what has to be done can be read off it (`tasks`), and the primary does it. So a new primary knows what was under way.
 */
import type { Milliseconds } from '../consensus/types.js';
import { HostPolicy } from './host-policy.js';
import { carryOut } from './orders.js';
import { type FleetData, FleetState } from './state.js';
import type {
  FleetCommand,
  FleetEntry,
  FleetNote,
  HostAction,
  HostRecord,
  Token,
  VmAction,
  VmRecord,
} from './types.js';
import { VmPolicy } from './vm-policy.js';

/** What the primary has to do now. */
export type Task =
  /** Neighbours are asked whether the host is at work. */
  | { readonly type: 'activity'; readonly host: HostRecord }
  | { readonly type: 'power'; readonly host: HostRecord; readonly action: HostAction }
  | { readonly type: 'move'; readonly vm: VmRecord; readonly action: VmAction };

export class Fleet {
  readonly state: FleetState;
  private readonly hosts: HostPolicy;
  private readonly vms: VmPolicy;
  /** undefined: something has changed since it was looked for. */
  private due: Milliseconds | null | undefined;

  constructor(data?: FleetData) {
    this.state = new FleetState(data);
    this.hosts = new HostPolicy(this.state);
    this.vms = new VmPolicy(this.state);
  }

  get sequence(): number {
    return this.state.data.sequence;
  }

  /** Returns the notes for the journal; null: the entry does not follow the last one, and nothing has changed. */
  apply(entry: FleetEntry, token: Token): FleetNote[] | null {
    const { state } = this;
    if (entry.sequence !== state.data.sequence + 1) return null;
    this.due = undefined;
    state.data.sequence = entry.sequence;
    state.data.time += Math.max(0, entry.elapsedMs);
    this.hosts.begin(token);
    this.vms.begin(token);
    for (const command of entry.commands) this.command(command);
    for (const host of state.hosts) this.hosts.tick(host);
    for (const vm of state.vms) this.vms.tick(vm);
    return state.takeNotes();
  }

  /** Why the power of a host is not touched now, whatever has been ordered; null: nothing speaks against it. */
  spares(host: HostRecord): string | null {
    return this.hosts.spares(host);
  }

  tasks(): Task[] {
    const { hosts, vms } = this.state;
    return [
      ...hosts.flatMap((host): Task[] => {
        if (host.action !== null) return [{ type: 'power', host, action: host.action }];
        return host.state === 'Checking' ? [{ type: 'activity', host }] : [];
      }),
      ...vms.flatMap((vm): Task[] => (vm.action === null ? [] : [{ type: 'move', vm, action: vm.action }])),
    ];
  }

  /** In fleet time: when an entry is needed though nothing was found out; null: never. */
  dueAt(): Milliseconds | null {
    if (this.due === undefined) this.due = this.findDue();
    return this.due;
  }

  private findDue(): Milliseconds | null {
    const { hosts, vms } = this.state;
    const times = [...hosts.map(({ dueAt }) => dueAt), ...vms.map((vm) => this.vms.dueAt(vm))];
    return times.reduce<number | null>(
      (first, at) => (at === null || (first !== null && first <= at) ? first : at),
      null,
    );
  }

  /** Whether a finding would change anything: what all know already need not be in the log. */
  isNews(finding: FleetCommand): boolean {
    if (finding.type === 'health') {
      const host = this.state.host(finding.host);
      if (host === null) return false;
      if (host.healthy !== finding.passed) return true;
      return finding.passed && finding.boot !== null && finding.boot !== host.boot;
    }
    if (finding.type !== 'vm-seen') return true;
    const vm = this.state.vm(finding.vm);
    return finding.members.some(({ node, host, state }) =>
      vm?.members.some((known) => known.node === node && (known.host !== host || known.state !== state)),
    );
  }

  private command(command: FleetCommand): void {
    const { state } = this;
    switch (command.type) {
      case 'order': {
        if (state.answerTo(command.id) !== undefined) return;
        state.answer(command.id, carryOut(state, command.order));
        // VMs do not affect whether a host takes part.
        if (!command.order.type.endsWith('-vm')) this.hosts.settleAll();
        return;
      }
      case 'tick':
        return;
      case 'vm-seen':
      case 'moved': {
        const vm = state.vm(command.vm);
        if (vm === null) return;
        return command.type === 'moved' ? this.vms.moved(vm, command) : this.vms.seen(vm, command);
      }
      case 'health':
      case 'activity':
      case 'spared':
      case 'power': {
        const host = state.host(command.host);
        if (host === null) return;
        if (command.type === 'health') this.hosts.health(host, command);
        else if (command.type === 'activity') this.hosts.activity(host, command);
        else if (command.type === 'spared') this.hosts.spared(host, command);
        else this.hosts.power(host, command);
        return;
      }
    }
  }
}

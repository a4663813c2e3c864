/** What all members of the manager know of the fleet, and what can be read off it without a decision. */
import type { Milliseconds } from '../consensus/types.js';
import { type SettingName, settingTable } from './settings.js';
import type { FleetNote, HostRecord, Refusal, Scope, VmRecord } from './types.js';

/** Orders whose outcome is remembered, so that one that was sent twice is carried out once. More than an entry can have. */
const answersMax = 1000;

/** Plain data: a snapshot of the log holds it as it is. */
export interface FleetData {
  sequence: number;
  /** Advances by the elapsed time that entries record, so it stops while there is no primary. */
  time: Milliseconds;
  readonly hosts: Record<string, HostRecord>;
  readonly vms: Record<string, VmRecord>;
  /** By scope, as `keyOf` writes it. */
  readonly switches: Record<string, boolean>;
  /** By scope and name. */
  readonly settings: Record<string, number>;
  readonly answers: [id: string, refusal: Refusal][];
}

export function keyOf(scope: Scope): string {
  return scope === null ? 'all' : `${scope.kind} ${scope.name}`;
}

export class FleetState {
  readonly data: FleetData;
  private notes: FleetNote[] = [];

  constructor(
    data: FleetData = { sequence: 0, time: 0, hosts: {}, vms: {}, switches: {}, settings: {}, answers: [] },
  ) {
    this.data = data;
  }

  get hosts(): HostRecord[] {
    return Object.values(this.data.hosts);
  }

  get vms(): VmRecord[] {
    return Object.values(this.data.vms);
  }

  get time(): Milliseconds {
    return this.data.time;
  }

  host(name: string): HostRecord | null {
    return this.data.hosts[name] ?? null;
  }

  vm(name: string): VmRecord | null {
    return this.data.vms[name] ?? null;
  }

  neighbours({ name, cluster }: HostRecord): HostRecord[] {
    return this.hosts.filter((other) => other.cluster === cluster && other.name !== name);
  }

  /** At least one scope is switched on, and none is switched off. */
  isSwitchedOn(host: HostRecord): boolean {
    const said = scopesOf(host).map((scope) => this.data.switches[keyOf(scope)]);
    return said.includes(true) && !said.includes(false);
  }

  /** The narrowest scope that has it; null: of no host in particular. */
  setting(name: SettingName, host: HostRecord | null = null): number {
    for (const scope of host === null ? [null] : scopesOf(host)) {
      const value = this.data.settings[`${keyOf(scope)} ${name}`];
      if (value !== undefined) return value;
    }
    return settingTable[name].fallback;
  }

  /** Of a setting in seconds. */
  period(name: SettingName, host: HostRecord | null = null): Milliseconds {
    return this.setting(name, host) * 1000;
  }

  note(subject: FleetNote['subject'], name: string, text: string): void {
    this.notes.push({ subject, name, text });
  }

  takeNotes(): FleetNote[] {
    const { notes } = this;
    this.notes = [];
    return notes;
  }

  answer(id: string, refusal: Refusal): void {
    this.data.answers.push([id, refusal]);
    if (this.data.answers.length > answersMax) this.data.answers.shift();
  }

  /** undefined: the order has not come, or is forgotten. */
  answerTo(id: string): Refusal | undefined {
    return this.data.answers.find(([one]) => one === id)?.[1];
  }
}

/** From the narrowest to the widest. */
function scopesOf({ name, cluster, zone }: HostRecord): Scope[] {
  return [{ kind: 'host', name }, { kind: 'cluster', name: cluster }, { kind: 'zone', name: zone }, null];
}

/** What operators ask for: carried out, or refused with the reason, in the same way by every member of the manager. */
import { falconCommand } from '../lib/shell.js';
import { type HostSpec, type Order, type Refusal, type Scope, scopeKinds, type VmSpec } from './types.js';
import { isSettingName, refusesValue } from './settings.js';
import { type FleetState, keyOf } from './state.js';

export function carryOut(state: FleetState, order: Order): Refusal {
  const { data } = state;
  switch (order.type) {
    case 'add-host':
      return addHost(state, order.host);
    case 'remove-host': {
      const { host: name } = order;
      if (state.host(name) === null) return `there is no host ${name}`;
      const user = state.vms.find(
        (vm) => vm.action?.to === name || vm.members.some(({ host }) => host === name),
      );
      if (user !== undefined)
        return `${user.name} has a replica there; ${falconCommand('host maintain', name)} moves it away`;
      delete data.hosts[name];
      forget(state, { kind: 'host', name });
      state.note('host', name, 'is no longer in the fleet');
      return null;
    }
    case 'add-vm':
      return addVm(state, order.vm);
    case 'remove-vm': {
      const vm = state.vm(order.vm);
      if (vm === null) return `there is no VM ${order.vm}`;
      if (vm.action !== null)
        return `replica ${vm.action.node} is on its way to ${vm.action.to}; try again when it is there`;
      delete data.vms[order.vm];
      state.note('vm', order.vm, 'is no longer managed; it keeps running');
      return null;
    }
    case 'switch': {
      const unknown = isUnknown(state, order.scope);
      if (unknown !== null) return unknown;
      data.switches[keyOf(order.scope)] = order.on;
      state.note('fleet', keyOf(order.scope), `host HA is switched ${order.on ? 'on' : 'off'}`);
      return null;
    }
    case 'set':
      return set(state, order);
    case 'maintain': {
      const host = state.host(order.host);
      if (host === null) return `there is no host ${order.host}`;
      host.maintained = order.on;
      state.note('host', host.name, order.on ? 'goes into maintenance' : 'is back from maintenance');
      return null;
    }
  }
}

function addHost(state: FleetState, spec: HostSpec): Refusal {
  if (state.host(spec.name) !== null) return `there is a host ${spec.name} already`;
  const twin = state.hosts.find(({ reach }) => reach === spec.reach);
  if (twin !== undefined) return `${spec.reach} is ${twin.name} already`;
  const other = state.hosts.find(({ power }) => power !== null && power === spec.power);
  if (other !== undefined && spec.provider !== 'simulator') return `${spec.power} switches ${other.name}`;
  state.data.hosts[spec.name] = {
    ...spec,
    ...{
      state: 'Disabled',
      since: state.time,
      why: 'host HA is off',
      healthy: null,
      silentSince: null,
      boot: null,
    },
    ...{ maintained: false, samples: { taken: 0, failed: 0, vain: 0 }, resets: 0, attempts: 0 },
    ...{ dueAt: null, action: null },
  };
  state.note('host', spec.name, 'is part of the fleet');
  return null;
}

function addVm(state: FleetState, { members, ...spec }: VmSpec): Refusal {
  if (state.vm(spec.name) !== null) return `there is a VM ${spec.name} already`;
  const twin = state.vms.find(({ cluster }) => cluster === spec.cluster);
  if (twin !== undefined) return `it is ${twin.name} already`;
  const unknown = members.find(({ host }) => state.host(host) === null);
  if (unknown !== undefined) return `there is no host ${unknown.host}`;
  if (new Set(members.map(({ host }) => host)).size < members.length)
    return 'a VM has no two replicas on one host';
  // One that is taken for switched off would have its VM started elsewhere at once.
  const silent = members.find(({ host }) => state.host(host)?.healthy !== true);
  if (spec.home !== null && silent !== undefined)
    return `the manager cannot reach ${silent.host}, which has the only replica`;
  state.data.vms[spec.name] = {
    ...spec,
    members: members.map((place) => ({ ...place, state: 'filling', since: state.time })),
    ...{ action: null, boot: null, lacks: null, restUntil: 0, avoids: [], forgivenAt: null, failure: null },
  };
  state.note('vm', spec.name, `is managed, on ${members.map(({ host }) => host).join(', ')}`);
  return null;
}

function set(state: FleetState, { scope, name, value }: Extract<Order, { type: 'set' }>): Refusal {
  const unknown = isUnknown(state, scope);
  if (unknown !== null) return unknown;
  if (!isSettingName(name)) return `there is no setting ${name}`;
  const key = `${keyOf(scope)} ${name}`;
  if (value === null) delete state.data.settings[key];
  else {
    const wrong = refusesValue(name, value);
    if (wrong !== null) return wrong;
    state.data.settings[key] = value;
  }
  state.note('fleet', keyOf(scope), `${name} is ${value ?? 'what it was'}`);
  return null;
}

/** A misspelt zone would be switched on without effect. */
function isUnknown(state: FleetState, scope: Scope): Refusal {
  if (scope === null) return null;
  const { kind, name } = scope;
  const known = state.hosts.some((host) => (kind === 'host' ? host.name : host[kind]) === name);
  return known && scopeKinds.includes(kind) ? null : `there is no host in ${kind} ${name}`;
}

function forget({ data }: FleetState, scope: Scope): void {
  const key = keyOf(scope);
  delete data.switches[key];
  for (const name of Object.keys(data.settings)) if (name.startsWith(`${key} `)) delete data.settings[name];
}

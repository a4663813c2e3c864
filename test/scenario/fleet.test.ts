/** The manager's core: what becomes of hosts and VMs, as text: test/scenario/fleet/*.txt. UPDATE=1 rewrites the traces. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { Fleet } from '../../src/fleet/fleet.js';
import { hostEvents, hostStates, nextState } from '../../src/fleet/host-states.js';
import { placeVm } from '../../src/fleet/placement.js';
import { isSettingName } from '../../src/fleet/settings.js';
import type { Activity, FleetCommand, MemberState, Order, Power, Scope } from '../../src/fleet/types.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { runBlocks } from './runner.js';

const directory = join(repositoryRoot, 'test/scenario/fleet');

/** Changes of state in all traces. */
const seen = new Set<string>();

/**
 * `capacity=CPUS,VCPUS,DISK` goes with `hosts`, and `needs=STAGING,RESYNC,CPUS,DISK` with `vm` and `place`.
 * Verbs: `hosts NAME... [power=none] [zone=Z] [cluster=C] [rack=R] [memory=MIB]`; `vm NAME HOST... [memory=MIB]`; `on|off [KIND NAME]`; `set [KIND NAME] SETTING VALUE`;
 * `maintain|release HOST`; `remove host|vm NAME`; `well|ill HOST...`; `boots HOST ID`; `neighbours HOST active|inactive|unknown`; `reset HOST done|failed`; `power HOST on|off|unknown`; `spared HOST active|unknown`;
 * `seen VM HOST=STATE...`; `setting NAME HOST...`: what counts for each; `place COUNT [memory=MIB] [spread=zone]`: where a new VM would go; `moved VM done|failed`; `pass SECONDS`; `states`; `restart`: what is known is written down and read again.
 */
class Bench {
  private fleet = new Fleet();
  private op = 0;
  private told = '';
  private orders = 0;
  private readonly trace: string[] = [];

  block(commands: readonly string[]): string[] {
    for (const command of commands.filter((line) => !line.startsWith('#'))) this.run(command.split(' '));
    return this.trace.length === 0 ? ['ok'] : this.trace.splice(0);
  }

  private run([verb = '', ...words]: string[]): void {
    const value = (key: string, fallback: string): string =>
      words.find((word) => word.startsWith(`${key}=`))?.slice(key.length + 1) ?? fallback;
    const names = words.filter((word) => !word.includes('='));
    const [name = '', how = ''] = names;
    const memoryMiB = Number(value('memory', '1024'));
    const figures = <Name extends string>(key: string, fields: Name[]) => {
      const given = value(key, '').split(',');
      const entries = fields.map((field, i) => [field, Number(given[i])]);
      return given.length === 1 ? undefined : (Object.fromEntries(entries) as Record<Name, number>);
    };
    const needs = figures('needs', ['stagingMiB', 'resyncMiB', 'cpus', 'diskMiB']);
    const scopeOf = (kind?: string, of?: string): Scope =>
      kind === undefined || of === undefined ? null : ({ kind, name: of } as NonNullable<Scope>);
    switch (verb) {
      case 'hosts':
        for (const host of names)
          this.order({
            type: 'add-host',
            host: {
              ...{ name: host, provider: 'simulator', reach: host, address: '10.0.0.1', memoryMiB },
              ...{ zone: value('zone', 'z'), cluster: value('cluster', 'c'), rack: value('rack', host) },
              power: value('power', 'ipmi://bmc') === 'none' ? null : 'ipmi://bmc',
              password: null,
              capacity: figures('capacity', ['cpus', 'vcpus', 'diskMiB']),
            },
          });
        return;
      case 'vm': {
        const members = names.slice(1).map((host, i) => ({ node: `n${i + 1}`, host }));
        const spread = value('spread', 'rack') as 'rack' | 'zone';
        const home = words.includes('home=shared') ? '{}' : null;
        return this.order({
          type: 'add-vm',
          vm: { name, cluster: `${name}-0`, memoryMiB, needs, spread, home, members },
        });
      }
      case 'on':
      case 'off':
        return this.order({ type: 'switch', scope: scopeOf(...names), on: verb === 'on' });
      case 'set': {
        const [setting = '', number = ''] = names.slice(-2);
        const scope = scopeOf(...names.slice(0, -2));
        return this.order({
          type: 'set',
          scope,
          name: setting,
          value: number === 'none' ? null : Number(number),
        });
      }
      case 'maintain':
      case 'release':
        return this.order({ type: 'maintain', host: name, on: verb === 'maintain' });
      case 'remove':
        return this.order(
          name === 'host' ? { type: 'remove-host', host: how } : { type: 'remove-vm', vm: how },
        );
      case 'well':
      case 'ill':
        return this.apply(
          0,
          names.map((host) => ({
            type: 'health',
            host,
            passed: verb === 'well',
            detail: 'no answer',
            boot: null,
          })),
        );
      case 'boots':
        return this.apply(0, [{ type: 'health', host: name, passed: true, detail: '', boot: how }]);
      case 'neighbours':
        return this.apply(0, [{ type: 'activity', host: name, activity: how as Activity, detail: 'h2' }]);
      case 'reset':
      case 'power': {
        const token = this.fleet.state.host(name)?.action?.token ?? { view: 0, op: 0 };
        const says: Power = verb === 'reset' ? 'on' : (how as Power);
        return this.apply(0, [
          { type: 'power', host: name, token, done: how === 'done' || how === 'off', says, detail: how },
        ]);
      }
      case 'spared': {
        const token = this.fleet.state.host(name)?.action?.token ?? { view: 0, op: 0 };
        return this.apply(0, [
          {
            type: 'spared',
            host: name,
            token,
            activity: how as Activity,
            detail: how === 'unknown' ? 'activity unknown: h2: unknown' : `h2: ${how}`,
          },
        ]);
      }
      case 'seen': {
        const members = this.fleet.state.vm(name)?.members ?? [];
        const states = members.map(({ node, host }) => ({
          node,
          host,
          state: value(host, 'whole') as MemberState,
        }));
        return this.apply(0, [{ type: 'vm-seen', vm: name, members: states }]);
      }
      case 'moved': {
        const token = this.fleet.state.vm(name)?.action?.token ?? { view: 0, op: 0 };
        return this.apply(0, [
          { type: 'moved', vm: name, token, done: how === 'done', mayRun: how === 'late', detail: 'no ssh' },
        ]);
      }
      case 'pass': {
        const end = this.fleet.state.time + Number(name) * 1000;
        let steps = 0;
        for (let due = this.fleet.dueAt(); due !== null && due <= end; due = this.fleet.dueAt()) {
          if (++steps > 1000) throw new Error(`nothing comes of what is due at ${due}`);
          this.apply(Math.max(due - this.fleet.state.time, 1), [{ type: 'tick' }]);
        }
        return this.apply(end - this.fleet.state.time, [{ type: 'tick' }]);
      }
      case 'setting':
        for (const host of names.slice(1).map((one) => this.fleet.state.host(one)))
          if (host !== null && isSettingName(name))
            this.trace.push(`${host.name} ${this.fleet.state.setting(name, host)}`);
        return;
      case 'place': {
        const spread = value('spread', 'rack') as 'rack' | 'zone';
        const hosts = placeVm(this.fleet.state, { memoryMiB, needs, spread }, Number(name));
        this.trace.push(hosts === null ? 'no hosts' : hosts.join(' '));
        return;
      }
      case 'states':
        for (const host of this.fleet.state.hosts) this.trace.push(`${host.name} ${host.state}: ${host.why}`);
        return;
      case 'restart':
        this.fleet = new Fleet(JSON.parse(JSON.stringify(this.fleet.state.data)) as never);
        return;
      default:
        throw new Error(`no verb ${verb}`);
    }
  }

  private order(order: Order): void {
    const id = String(++this.orders);
    this.apply(0, [{ type: 'order', id, order }]);
    const refusal = this.fleet.state.answerTo(id);
    if (refusal !== null) this.trace.push(`refused: ${refusal}`);
  }

  private apply(elapsedMs: number, commands: readonly FleetCommand[]): void {
    const { fleet } = this;
    const notes = fleet.apply(
      { sequence: fleet.sequence + 1, elapsedMs, commands },
      { view: 1, op: ++this.op },
    );
    const at = fleet.state.time / 1000;
    for (const { name, text } of notes ?? []) this.trace.push(`${at} ${name} ${text}`);
    const tasks = fleet
      .tasks()
      .filter(({ type }) => type !== 'activity')
      .map((task) =>
        task.type === 'move'
          ? `${task.action.kind} ${task.vm.name} ${task.action.node} to ${task.action.to} by ${task.action.token.op}`
          : task.type === 'power'
            ? `${task.action.kind} ${task.host.name} by ${task.action.token.op}`
            : '',
      )
      .join(', ');
    if (tasks !== this.told) this.trace.push(`${at} to do: ${tasks === '' ? 'nothing' : tasks}`);
    this.told = tasks;
  }
}

for (const file of readdirSync(directory).filter((name) => name.endsWith('.txt'))) {
  void t.test(file.replace('.txt', ''), (t) => {
    const bench = new Bench();
    for (const { commands, expected, actual } of runBlocks(
      join(directory, file),
      process.env['UPDATE'] === '1',
      (lines) => bench.block(lines),
    )) {
      t.equal(actual, expected, commands);
      for (const [change] of actual.matchAll(/[A-Z][a-z]+ -> [A-Z][a-z]+(?=:)/g)) seen.add(change);
    }
    t.end();
  });
}

void t.test('every row of the table leads somewhere, and every state can be left', (t) => {
  for (const event of hostEvents)
    t.ok(
      hostStates.some((state) => nextState(state, event) !== null),
      event,
    );
  for (const state of hostStates)
    for (const event of hostEvents) {
      const next = nextState(state, event);
      if (next !== null && next !== state)
        t.ok(seen.has(`${state} -> ${next}`), `a scenario shows ${state} -> ${next}`);
    }
  for (const state of hostStates) {
    const next = hostEvents.map((event) => nextState(state, event)).filter((one) => one !== null);
    t.ok(
      next.some((one) => one !== state),
      state,
    );
    if (state !== 'Disabled') t.equal(nextState(state, 'Disabled'), 'Disabled', `${state} is switched off`);
  }
  t.end();
});

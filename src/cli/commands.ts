/**
 * Every command, by task and in the order of the help, and whether it changes a VM. A command's module is loaded only when it
 * is needed. test/tidy/lock.test.ts checks the entries against the code, and test/sim/overlap runs each command that changes a VM.
 */
import type { LockTerms } from '../hosts/vm-lock.js';
import { assert } from '../lib/assert.js';
import type { Command, Options } from './command.js';

/** Of the module that exports a command. */
type Load = () => Promise<object>;

interface Change {
  readonly needs?: LockTerms['needs'];
  /** Absent: always, except with `--check`. */
  readonly when?: (options: Options) => boolean;
  readonly overrides?: (options: Options) => readonly string[];
}

interface Entry {
  readonly load: Load;
  /** `own`: the operation takes the lock, because the VM does not exist at first, or because the command runs for months. */
  readonly change: Change | 'own' | null;
}

/** It leaves a VM's configuration, disks, power and members alone. It may ask the engine for what that does by itself. */
const leaves = (load: Load): Entry => ({ load, change: null });
/** It runs under the VM's lock. */
const changes = (load: Load, change: Change = {}): Entry => ({ load, change });
const locksItself = (load: Load): Entry => ({ load, change: 'own' });

/** They wait for the guest to shut down, which an order to cut its power ends. */
const shutdowns = ['down', 'reboot', 'rescue'];
const isCut = (options: Options): boolean => options.flag('force') || options.value('timeout') !== null;

const tasks: Readonly<Record<string, Readonly<Record<string, Entry>>>> = {
  'Create and remove': {
    protect: locksItself(() => import('./commands/protect.js')),
    unprotect: changes(() => import('./commands/protect.js')),
    create: leaves(() => import('./commands/create.js')),
    import: leaves(() => import('./commands/import.js')),
    init: leaves(() => import('./commands/init.js')),
    list: leaves(() => import('./commands/list.js')),
    destroy: changes(() => import('./commands/destroy.js'), { needs: 'any' }),
  },
  'Start, stop and log in': {
    up: changes(() => import('./commands/up.js'), {
      needs: 'any',
      when: (options) => options.value('node') === null,
      overrides: (options) => (options.flag('promote') ? ['standby'] : []),
    }),
    down: changes(() => import('./commands/down.js'), {
      needs: 'any',
      overrides: (options) => (isCut(options) ? shutdowns : []),
    }),
    reboot: changes(() => import('./commands/reboot.js')),
    reset: changes(() => import('./commands/reboot.js'), { overrides: () => ['reboot', 'rescue'] }),
    console: leaves(() => import('./commands/console.js')),
    agent: leaves(() => import('./commands/agent.js')),
    screenshot: leaves(() => import('./commands/screenshot.js')),
  },
  Monitor: {
    status: leaves(() => import('./commands/status.js')),
    health: leaves(() => import('./commands/health.js')),
    events: leaves(() => import('./commands/events.js')),
    ui: leaves(() => import('./commands/ui.js')),
    serves: leaves(() => import('./commands/serves.js')),
    divergence: leaves(() => import('./commands/divergence.js')),
    doctor: leaves(() => import('./commands/doctor.js')),
    selftest: leaves(() => import('./commands/selftest.js')),
  },
  Change: {
    set: changes(() => import('./commands/reshape.js')),
    'disk add': changes(() => import('./commands/reshape.js')),
    'disk resize': changes(() => import('./commands/disk-resize.js')),
    'disk move': changes(() => import('./commands/disks.js')),
    'disk remove': changes(() => import('./commands/disks.js')),
    'nic add': changes(() => import('./commands/reshape.js')),
    'nic remove': changes(() => import('./commands/reshape.js')),
    'cdrom insert': changes(() => import('./commands/cdrom.js')),
    'cdrom eject': changes(() => import('./commands/cdrom.js')),
    'config check': leaves(() => import('./commands/config.js')),
    'config show': leaves(() => import('./commands/config.js')),
    reload: changes(() => import('./commands/reload.js')),
  },
  'Back up and restore': {
    snapshot: leaves(() => import('./commands/snapshot.js')),
    revert: changes(() => import('./commands/snapshot.js')),
    backup: leaves(() => import('./commands/backup.js')),
    schedule: changes(() => import('./commands/schedule.js'), {
      when: (options) => options.typed.some((name) => name !== 'json'),
    }),
    'points list': leaves(() => import('./commands/points.js')),
    'points status': leaves(() => import('./commands/points-status.js')),
    'points verify': leaves(() => import('./commands/points.js')),
    'points prune': leaves(() => import('./commands/points.js')),
    'points remove': leaves(() => import('./commands/points.js')),
    'points forget': leaves(() => import('./commands/points.js')),
    'points sync': leaves(() => import('./commands/points.js')),
    'points receive': leaves(() => import('./commands/points.js')),
    'points send': leaves(() => import('./commands/points.js')),
    'points restricted': leaves(() => import('./commands/points-restricted.js')),
    restore: leaves(() => import('./commands/restore.js')),
    standby: locksItself(() => import('./commands/standby.js')),
  },
  'Maintain replicas': {
    restart: changes(() => import('./commands/restart.js'), { needs: 'any' }),
    'transfer-leader': leaves(() => import('./commands/transfer-leader.js')),
    sync: leaves(() => import('./commands/sync.js')),
    verify: leaves(() => import('./commands/verify.js')),
    'member add': changes(() => import('./commands/member-add.js')),
    'member remove': changes(() => import('./commands/member-remove.js')),
    'member replace': changes(() => import('./commands/member-replace.js')),
  },
  'Recover from faults': {
    boot: changes(() => import('./commands/boot.js'), { needs: 'any' }),
    rescue: changes(() => import('./commands/cdrom.js')),
    recover: changes(() => import('./commands/recover.js'), { needs: 'any' }),
    report: leaves(() => import('./commands/report.js')),
    dump: leaves(() => import('./commands/dump.js')),
    discard: changes(() => import('./commands/discard.js'), { needs: 'any' }),
    unlock: leaves(() => import('./commands/unlock.js')),
  },
  'Manage a fleet': {
    'fleet init': leaves(() => import('./commands/fleet-init.js')),
    'host add': leaves(() => import('./commands/host.js')),
    'host list': leaves(() => import('./commands/host.js')),
    'host maintain': leaves(() => import('./commands/host.js')),
    'host remove': leaves(() => import('./commands/host.js')),
    'vm add': locksItself(() => import('./commands/vm.js')),
    'vm list': leaves(() => import('./commands/vm.js')),
    'vm remove': leaves(() => import('./commands/vm.js')),
    'ha enable': leaves(() => import('./commands/ha.js')),
    'ha disable': leaves(() => import('./commands/ha.js')),
    'ha set': leaves(() => import('./commands/ha.js')),
  },
};

export interface CommandGroup {
  readonly title: string;
  readonly commands: readonly Command[];
}

const entries = new Map(Object.values(tasks).flatMap((task) => Object.entries(task)));

export const commandNames: readonly string[] = [...entries.keys()];

/** null: the command changes no VM. */
export function lockingOf(name: string): 'table' | 'own' | null {
  const change = entries.get(name)?.change ?? null;
  return change === null || change === 'own' ? change : 'table';
}

/** null: the command is run without the lock. */
export function lockTermsOf(name: string, options: Options): LockTerms | null {
  const change = entries.get(name)?.change ?? null;
  if (change === null || change === 'own' || options.flag('check') || change.when?.(options) === false)
    return null;
  return { needs: change.needs ?? 'majority', overrides: change.overrides?.(options) ?? [] };
}

/** `name` is one of commandNames. */
export async function loadCommand(name: string): Promise<Command> {
  const exported = Object.values((await entries.get(name)?.load()) ?? {}) as readonly Partial<Command>[];
  const command = exported.find((one) => one.name === name && one.run !== undefined);
  assert(command !== undefined, `a module exports the command ${name}`);
  return command as Command;
}

/** The groups that have any of `names`. */
export async function loadGroups(names = commandNames): Promise<CommandGroup[]> {
  const groups = await Promise.all(
    Object.entries(tasks).map(async ([title, task]) => ({
      title,
      commands: await Promise.all(
        Object.keys(task)
          .filter((name) => names.includes(name))
          .map(loadCommand),
      ),
    })),
  );
  return groups.filter(({ commands }) => commands.length > 0);
}

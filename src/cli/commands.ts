/** Every command, by task and in the order of the help. A command's module is loaded only when it is needed. */
import { assert } from '../lib/assert.js';
import type { Command } from './command.js';

/** By the name of a command: the module that exports it. */
type Modules = Readonly<Record<string, () => Promise<object>>>;

const tasks: Readonly<Record<string, Modules>> = {
  'Create and remove': {
    protect: () => import('./commands/protect.js'),
    unprotect: () => import('./commands/protect.js'),
    create: () => import('./commands/create.js'),
    import: () => import('./commands/import.js'),
    init: () => import('./commands/init.js'),
    list: () => import('./commands/list.js'),
    destroy: () => import('./commands/destroy.js'),
  },
  'Start, stop and log in': {
    up: () => import('./commands/up.js'),
    down: () => import('./commands/down.js'),
    reboot: () => import('./commands/reboot.js'),
    reset: () => import('./commands/reboot.js'),
    console: () => import('./commands/console.js'),
    agent: () => import('./commands/agent.js'),
    screenshot: () => import('./commands/screenshot.js'),
  },
  Monitor: {
    status: () => import('./commands/status.js'),
    health: () => import('./commands/health.js'),
    events: () => import('./commands/events.js'),
    ui: () => import('./commands/ui.js'),
    serves: () => import('./commands/serves.js'),
    divergence: () => import('./commands/divergence.js'),
    doctor: () => import('./commands/doctor.js'),
    selftest: () => import('./commands/selftest.js'),
  },
  Change: {
    set: () => import('./commands/reshape.js'),
    'disk add': () => import('./commands/reshape.js'),
    'disk resize': () => import('./commands/disk-resize.js'),
    'disk move': () => import('./commands/disks.js'),
    'disk remove': () => import('./commands/disks.js'),
    'nic add': () => import('./commands/reshape.js'),
    'nic remove': () => import('./commands/reshape.js'),
    'cdrom insert': () => import('./commands/cdrom.js'),
    'cdrom eject': () => import('./commands/cdrom.js'),
    'config check': () => import('./commands/config.js'),
    'config show': () => import('./commands/config.js'),
    reload: () => import('./commands/reload.js'),
  },
  'Back up and restore': {
    snapshot: () => import('./commands/snapshot.js'),
    revert: () => import('./commands/snapshot.js'),
    backup: () => import('./commands/backup.js'),
    schedule: () => import('./commands/schedule.js'),
    'points list': () => import('./commands/points.js'),
    'points verify': () => import('./commands/points.js'),
    'points prune': () => import('./commands/points.js'),
    'points remove': () => import('./commands/points.js'),
    'points receive': () => import('./commands/points.js'),
    'points send': () => import('./commands/points.js'),
    'points restricted': () => import('./commands/points-restricted.js'),
    restore: () => import('./commands/restore.js'),
    standby: () => import('./commands/standby.js'),
  },
  'Maintain replicas': {
    restart: () => import('./commands/restart.js'),
    'transfer-leader': () => import('./commands/transfer-leader.js'),
    sync: () => import('./commands/sync.js'),
    verify: () => import('./commands/verify.js'),
    'member add': () => import('./commands/member-add.js'),
    'member remove': () => import('./commands/member-remove.js'),
    'member replace': () => import('./commands/member-replace.js'),
  },
  'Recover from faults': {
    boot: () => import('./commands/boot.js'),
    rescue: () => import('./commands/cdrom.js'),
    recover: () => import('./commands/recover.js'),
    report: () => import('./commands/report.js'),
    dump: () => import('./commands/dump.js'),
    discard: () => import('./commands/discard.js'),
  },
  'Manage a fleet': {
    'fleet init': () => import('./commands/fleet-init.js'),
    'host add': () => import('./commands/host.js'),
    'host list': () => import('./commands/host.js'),
    'host maintain': () => import('./commands/host.js'),
    'host remove': () => import('./commands/host.js'),
    'vm add': () => import('./commands/vm.js'),
    'vm list': () => import('./commands/vm.js'),
    'vm remove': () => import('./commands/vm.js'),
    'ha enable': () => import('./commands/ha.js'),
    'ha disable': () => import('./commands/ha.js'),
    'ha set': () => import('./commands/ha.js'),
  },
};

export interface CommandGroup {
  readonly title: string;
  readonly commands: readonly Command[];
}

const modules = new Map(Object.values(tasks).flatMap((task) => Object.entries(task)));

export const commandNames: readonly string[] = [...modules.keys()];

/** `name` is one of commandNames. */
export async function loadCommand(name: string): Promise<Command> {
  const exported = Object.values((await modules.get(name)?.()) ?? {}) as readonly Partial<Command>[];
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

/**
 * How each command that changes a VM is run. The commands come from the command table: one without a row here runs without
 * options, and the run fails if it then takes no step.
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';

import { commandNames, lockingOf } from '../../../src/cli/commands.js';
import { sleep } from '../../../src/lib/time.js';
import type { Site } from './site.js';

/** What a command's help announces to the operator. */
export type Announcement = 'reboot' | 'power-cut' | 'revert' | 'loss' | 'fewer-members' | 'removal';

export interface Drill {
  readonly command: string;
  /** `ISO` and `SSD` stand for paths. */
  readonly options?: string;
  readonly announces?: readonly Announcement[];
  /** Puts the VM into the state that the command is for. `run` runs another command. */
  readonly prepare?: (site: Site, run: (drill: Drill) => Promise<unknown>) => Promise<unknown>;
  /** The code with which it ends if nothing disturbs it. Absent: it succeeds. */
  readonly fails?: string;
}

const down: Drill = { command: 'down', announces: ['reboot'] };
const standby: Drill = {
  ...{ command: 'standby', options: '--from /points --yes', announces: ['reboot', 'revert'] },
  prepare: (_site, run) => run(down),
};
const slowGuest = (site: Site): Promise<unknown> => Promise.resolve((site.engine.shutdownMs = Infinity));

const rows: readonly Drill[] = [
  { command: 'destroy', options: '--yes', announces: ['removal'] },
  { command: 'up', announces: ['reboot'], prepare: (_site, run) => run(down) },
  {
    ...{ command: 'up', options: '--promote', announces: ['reboot', 'revert'] },
    prepare: (_site, run) => run(down).then(() => run(standby)),
  },
  down,
  { command: 'down', options: '--force', announces: ['reboot', 'power-cut'] },
  { command: 'down', options: '--node h1' },
  { command: 'down', options: '--node h2' },
  { command: 'down', prepare: slowGuest, fails: 'SHUTDOWN_TIMEOUT' },
  { command: 'reboot', announces: ['reboot'] },
  { command: 'reset', announces: ['reboot', 'power-cut'] },
  { command: 'set', options: '--memory 512M' },
  { command: 'set', options: '--cpus 2', announces: ['reboot'], prepare: (_site, run) => run(down) },
  { command: 'disk add', options: '--size 8M --now' },
  { command: 'disk resize', options: '--disk disk0 --size 2M' },
  { command: 'disk move', options: '--storage SSD' },
  { command: 'disk remove', options: '--disk disk1' },
  { command: 'nic add', options: '--bridge br0' },
  { command: 'nic remove', options: '--mac 52:54:00:00:00:02' },
  { command: 'cdrom insert', options: '--iso ISO' },
  { command: 'reload', options: '--new-secret --restart' },
  { command: 'revert', options: 'good --yes', announces: ['reboot', 'revert'] },
  { command: 'revert', options: 'good --yes', prepare: slowGuest, fails: 'SHUTDOWN_TIMEOUT' },
  { command: 'schedule', options: '--to /points' },
  standby,
  { command: 'member add', options: '--host root@h4' },
  { command: 'member remove', options: '--node h1', announces: ['fewer-members'] },
  { command: 'member replace', options: '--node h2 --host root@h4 --stop --start' },
  {
    ...{ command: 'boot', options: '--yes', announces: ['reboot', 'loss'] },
    async prepare(site, run) {
      await run({ command: 'down', options: '--node h2' });
      await sleep(500);
      site.kill(site.machine('h1'));
      site.boot(site.machine('h2'));
      await sleep(1000);
    },
  },
  { command: 'rescue', options: '--iso ISO', announces: ['reboot'] },
  {
    ...{ command: 'recover', options: '--from h2 --yes', announces: ['fewer-members'] },
    prepare: (site) => Promise.resolve(['h1', 'h3'].map((name) => site.kill(site.machine(name)))),
  },
  {
    command: 'discard',
    options: '--node h2',
    prepare: (site) => Promise.resolve((site.machine('h2').guest = 'frozen')),
  },
];

/** These need libvirt or a fleet's manager, which the fake hosts lack. The test that is named interrupts them. */
export const testedElsewhere: Readonly<Record<string, string>> = {
  protect: 'long/lifecycle/libvirt-kills',
  unprotect: 'long/lifecycle/libvirt-kills',
  'vm add': 'long/hosts/shared-storage',
};

export const drills: readonly Drill[] = commandNames
  .filter((command) => lockingOf(command) !== null && !Object.hasOwn(testedElsewhere, command))
  .flatMap((command) => {
    const own = rows.filter((row) => row.command === command);
    return own.length > 0 ? own : [{ command }];
  });

export function titleOf({ command, options }: Drill): string {
  return options === undefined ? command : `${command} ${options}`;
}

export function wordsOf({ command, options = '' }: Drill, site: Site, iso: string): string[] {
  const paths: Record<string, string> = { ISO: iso, SSD: join(site.root, 'ssd') };
  mkdirSync(paths['SSD']!, { recursive: true, mode: 0o700 });
  const rest = options.split(' ').filter((word) => word !== '');
  return [...command.split(' '), site.directory, ...rest.map((word) => paths[word] ?? word)];
}

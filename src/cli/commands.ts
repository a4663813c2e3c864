/** Every verb of the command line, in the order of its help. */
import type { Command } from './command.js';
import { backup } from './commands/backup.js';
import { boot } from './commands/boot.js';
import { configCheck, configShow } from './commands/config.js';
import { consoleCommand } from './commands/console.js';
import { create } from './commands/create.js';
import { destroy } from './commands/destroy.js';
import { discard } from './commands/discard.js';
import { diskResize } from './commands/disk-resize.js';
import { divergence } from './commands/divergence.js';
import { doctor } from './commands/doctor.js';
import { down } from './commands/down.js';
import { dump } from './commands/dump.js';
import { events } from './commands/events.js';
import { health } from './commands/health.js';
import { importImage } from './commands/import.js';
import { fleetInit } from './commands/fleet-init.js';
import { haDisable, haEnable, haSet } from './commands/ha.js';
import { hostAdd, hostList, hostMaintain, hostRemove } from './commands/host.js';
import { init } from './commands/init.js';
import { list } from './commands/list.js';
import { memberReplace } from './commands/member-replace.js';
import { reboot, reset } from './commands/reboot.js';
import { reload } from './commands/reload.js';
import { report } from './commands/report.js';
import { diskAdd, nicAdd, nicRemove, set } from './commands/reshape.js';
import { restart } from './commands/restart.js';
import { screenshot } from './commands/screenshot.js';
import { restore } from './commands/restore.js';
import { serves } from './commands/serves.js';
import { status } from './commands/status.js';
import { sync } from './commands/sync.js';
import { transferLeader } from './commands/transfer-leader.js';
import { ui } from './commands/ui.js';
import { up } from './commands/up.js';
import { verify } from './commands/verify.js';
import { vmAdd, vmList, vmRemove } from './commands/vm.js';

export const commands: readonly Command[] = [
  init,
  create,
  importImage,
  up,
  list,
  status,
  health,
  serves,
  consoleCommand,
  screenshot,
  reboot,
  reset,
  events,
  ui,
  divergence,
  sync,
  verify,
  transferLeader,
  memberReplace,
  boot,
  dump,
  discard,
  report,
  backup,
  restore,
  set,
  diskAdd,
  diskResize,
  nicAdd,
  nicRemove,
  doctor,
  configCheck,
  configShow,
  reload,
  restart,
  down,
  destroy,
  fleetInit,
  hostAdd,
  hostList,
  hostMaintain,
  hostRemove,
  vmAdd,
  vmList,
  vmRemove,
  haEnable,
  haDisable,
  haSet,
];

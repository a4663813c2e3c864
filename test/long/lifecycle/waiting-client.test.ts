/** The operator's commands, and the return of protection, while the VM's only client waits for a queue. */
import { join } from 'node:path';

import t from 'tap';

import { loadConfig, writeConfig } from '../../../src/api/directory/cluster.js';
import { sleep, waitUntil } from '../../../src/lib/time.js';
import { expectInputSurvives, untilProtected } from '../../support/console-cases.js';
import { startConsole } from '../../support/consoles.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { Bed, fillMs, type Step } from '../../support/steps/bed.js';

const timeout = 900_000;
t.setTimeout(2 * timeout);

/** PRIMARY and BACKUP stand for members, as they are before the first line, and SCRATCH for a new path. */
function commands(...lines: readonly string[]): Step {
  return async (t, bed) => {
    await untilProtected(bed.cluster);
    const primary = await bed.protected();
    const names: Record<string, string> = {
      DIR: bed.cluster.directory,
      PRIMARY: primary.node,
      BACKUP: (await bed.backupsOf(primary))[0]!.node,
      SCRATCH: join(temporaryDirectory(t), 'backup'),
    };
    for (const line of lines) {
      const ran = await falcon(...line.split(' ').map((word) => names[word] ?? word));
      if (!t.equal(ran.status, 0, line, ran)) return;
    }
  };
}

const reload: Step = (t, bed) => {
  const { directory } = bed.cluster;
  const config = loadConfig(directory);
  const timing = { ...config.timing, electionTimeoutMaxMs: config.timing.electionTimeoutMaxMs + 1 };
  writeConfig(directory, { ...config, timing });
  return commands('reload DIR')(t, bed);
};

const consoleAndFailover: Step = async (t, { cluster }) => {
  const { node } = await cluster.primary();
  const serial = startConsole(t, cluster.directory);
  await serial.err.expect(/attached to/);
  await expectInputSurvives(t, cluster, serial);
  t.match(await cluster.up('--node', node), { status: 0 });
};

const schedule: Step = async (t, bed) => {
  await commands('schedule DIR --to SCRATCH --every 1h')(t, bed);
  let shown = '';
  const hasRun = async (): Promise<boolean> => {
    shown = (await falcon('schedule', bed.cluster.directory, '--json')).out;
    return shown.includes('"ok":true');
  };
  t.ok(await waitUntil(hasRun, { timeoutMs: fillMs, everyMs: 1000 }), 'its first backup succeeds', { shown });
  await commands('schedule DIR --off')(t, bed);
};

const freezeAndDump: Step = async (t, bed) => {
  const { cluster } = bed;
  const { node, view } = await bed.protected();
  const run = async (verb: string, ...options: string[]): Promise<void> => {
    const ran = await falcon(verb, cluster.directory, '--node', node, ...options);
    t.equal(ran.status, 0, verb, ran);
  };
  await run('report', '--severity', 'fatal', '--detail', 'DIMM 3');
  t.not((await cluster.primary(view, fillMs)).node, node);
  t.ok(await cluster.becomes(node, ({ guest }) => guest.state === 'frozen', fillMs));
  await run('dump');
  await run('discard');
  await run('report', '--severity', 'mended');
};

const mac = '52:54:00:12:34:99';

const steps: Record<string, Step> = {
  inspection: commands(
    ...['status', 'health', 'events', 'divergence', 'doctor', 'config show'].map((verb) => `${verb} DIR`),
    'serves DIR --node PRIMARY',
  ),
  sync: commands('sync DIR --node BACKUP', 'sync DIR --node BACKUP --whole'),
  verify: commands('verify DIR', 'verify DIR --disks'),
  backup: commands('backup DIR --to SCRATCH'),
  'incremental backup': commands('backup DIR --repository SCRATCH', 'backup DIR --repository SCRATCH'),
  schedule,
  'report and dump': freezeAndDump,
  hardware: commands(
    'disk resize DIR --size 96M',
    'set DIR --memory 264M',
    'disk add DIR --size 8M',
    `nic add DIR --mac ${mac}`,
    `nic remove DIR --mac ${mac}`,
    'set DIR --cancel',
  ),
  transfer: commands('transfer-leader DIR --to BACKUP', 'transfer-leader DIR'),
  reload,
  'console input, and a failover': consoleAndFailover,
  restart: commands('restart DIR'),
  maintenance: commands('down DIR --node PRIMARY', 'up DIR --node PRIMARY'),
  replacement: commands('member replace DIR --node BACKUP --stop', 'up DIR --node BACKUP'),
  members: commands('member add DIR', 'member remove DIR --node PRIMARY'),
  'the client still waits': (t, bed) => bed.onlyWait(t),
  power: commands('reboot DIR', 'down DIR'),
};

for (const backups of ['auto', 'active']) {
  void t.test(`${backups} backups`, { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
    const bed = await Bed.start(t, [
      '--fabric',
      'tcp',
      '--lan',
      'learn',
      '--disk',
      '64M',
      '--backups',
      backups,
    ]);
    await bed.onlyWait(t);
    await sleep(bed.cluster.place.config.guard.silentMs);
    await bed.run(t, steps);
  });
}

/** The line of `falcon health`. */
import { execFileSync } from 'node:child_process';
import t from 'tap';

import type { StatusRow } from '../../src/api/admin/status.js';
import { type UnreadyCode, unreadyTexts } from '../../src/health/faults.js';
import type { Host } from '../../src/hosts/host.js';
import { falconCommand } from '../../src/lib/shell.js';
import { checkHealth, healthLine, healthOf } from '../../src/operations/observe/health.js';
import { hostTolerance } from '../../src/operations/observe/host-tolerance.js';
import { rowsOf, type Situation, threeHosts } from '../support/verdicts.js';

const place = { directory: '/db', config: threeHosts };
const away: Situation = { tolerated: 0, standings: { h3: 'unreachable' } };
const alone: Situation = { tolerated: 0, standings: { h2: 'out-of-sync', h3: 'out-of-sync' } };

const nodes = threeHosts.nodes.map((node) => ({ ...node, ssh: `root@${node.name}` }));
const onHosts = { ...place, config: { ...threeHosts, nodes } };

/** `error`: a code, and perhaps a message after a space. */
function failed(node: string, error: string): StatusRow {
  return { node, error: { code: error.split(' ')[0]!, message: error }, ended: null };
}

/** `errors`: of the replicas that do not respond to the command. */
function line(situation: Situation, errors: Readonly<Record<string, string>> = {}): string {
  const rows = rowsOf(situation).map((row) =>
    row.node in errors ? failed(row.node, errors[row.node]!) : row,
  );
  return healthLine(healthOf(onHosts, rows));
}

t.test('a VM that serves', (t) => {
  t.equal(line({ standings: { h3: 'out-of-sync' } }), 'PROTECTED: the VM tolerates 1 host failure');
  t.equal(
    line({ standings: { h3: 'faulty' } }),
    'PROTECTED: the VM tolerates 1 host failure; h3 is faulty. Run: falcon events /db --node h3',
  );
  t.equal(
    line({ designed: 2, standings: { h3: 'syncing' } }),
    'DEGRADED: the VM tolerates 1 host failure instead of 2; h3 is syncing. Run: falcon status /db --watch',
  );
  t.equal(line(alone), 'UNPROTECTED: h2 and h3 are out of sync. Run: falcon sync /db --node h2');
  t.equal(line({ tolerated: 0, designed: 0 }), 'UNPROTECTED: the VM runs on one host only');
  t.end();
});

t.test('only a replica that does not run is to be started', (t) => {
  t.equal(
    line(away, { h3: 'DAEMON_UNREACHABLE' }),
    'UNPROTECTED: the VM serves on h1; h3 is unreachable. Run: falcon up /db --node h3',
  );
  t.match(line(away, { h3: 'DAEMON_TIMEOUT' }), /unreachable\. Check h3 for a stopped falcond process[^.]*$/);
  t.match(line(away), /Run: falcon doctor \/db$/);
  t.equal(line({}, { h3: 'HOST_UNREACHABLE' }), 'PROTECTED: the VM tolerates 1 host failure');
  t.end();
});

t.test('only an error is a cause to remove before a start', (t) => {
  const actionAfter = (ended: string): string | undefined =>
    healthOf(onHosts, rowsOf(away).with(2, { ...failed('h3', 'DAEMON_UNREACHABLE'), ended } as never)).action;
  t.equal(actionAfter('WAL_FULL: op 121'), "Remove the cause of h3's exit (WAL_FULL: op 121)");
  t.equal(actionAfter('Stopped falcond@demo-0a1b2c3d.service - Falcon replica of demo-0a1b2c3d.'), undefined);
  t.end();
});

t.test('a host that ssh does not reach gets no command that needs ssh', (t) => {
  const [silent, denied] = ['No route to host', 'Host key verification failed.'].map(
    (why) => `HOST_UNREACHABLE ${why}`,
  ) as [string, string];
  const dead =
    'UNPROTECTED: the VM serves on h1; h3 is unreachable. Power h3 on, or repair its network. ' +
    'If it is lost, replace it: falcon member replace /db --node h3 --host HOST --start';
  t.equal(line(away, { h3: silent }), dead);
  t.equal(line(away, { h2: denied, h3: silent }), dead, 'also without ssh keys');
  t.match(line(away, { h2: silent, h3: silent }), 'If it is up, which ssh from here cannot tell');
  t.match(
    line(away, { h3: denied }),
    /is up, but denies ssh from here\. On h3, run: falcon up \/var\/lib\/falcon\/demo-0a1b2c3d --node h3$/,
  );
  const [primary, backup] = rowsOf({ ...alone, standings: { h2: 'out-of-sync', h3: 'witness' } });
  const relayed = { ...backup!, protection: primary!.protection! };
  t.match(healthOf(onHosts, [failed('h1', denied), backup!, failed('h3', denied)], relayed), {
    servesOn: 'h1',
    action: /^On h1, run: falcon sync /,
    remedy: null,
  });
  t.end();
});

/** `node` is not ready. */
function unreadyLine(node: string, code: UnreadyCode, situation: Situation = {}): string {
  const reason = { code, detail: unreadyTexts[code] };
  const rows = rowsOf({ tolerated: 0, standings: { [node]: 'faulty' }, ...situation }).map((row) => {
    if (row.protection == null) return row;
    const members = row.protection.members.map((one) => (one.node === node ? { ...one, reason } : one));
    return { ...row, protection: { ...row.protection, members } };
  });
  return healthLine(healthOf(place, rows));
}

t.test('a member that is not ready is named, with what it lacks and a remedy', (t) => {
  t.equal(
    unreadyLine('h3', 'LOG_VOLUME_FULL'),
    'UNPROTECTED: h3 is faulty (LOG_VOLUME_FULL: the volume of its log is full). ' +
      'Free space on h3, in the file system of /db/h3, but delete nothing in that directory',
  );
  for (const code of Object.keys(unreadyTexts) as UnreadyCode[]) {
    const more = code === 'ADOPTION_BLOCKED' ? '; .+ falcon discard /db --node h2 --force gives up .+' : '';
    t.match(unreadyLine('h2', code), new RegExp(`h2 is faulty \\(${code}: .+\\)${more}\\. [A-Z]`));
  }
  t.equal(
    unreadyLine('h1', 'QEMU_HUNG', { outage: 'stalled' }),
    'DOWN: the VM hangs, and no backup can take its place; h1 is faulty (QEMU_HUNG: its QEMU does not respond). ' +
      'Check h1 for a stopped QEMU process or hung storage',
  );
  t.end();
});

t.test('repeated elections are reported, with the lease that they have led to', (t) => {
  /** `counts`: as each member has seen them; one without runs an older release. */
  const after = (counts: readonly number[], leaseMs: number, situation: Situation = {}): string => {
    const rows = rowsOf(situation).map((row, i) => {
      const recentElections = counts[i];
      if (recentElections === undefined) return row;
      return { ...row, detection: { leaseMs, configuredLeaseMs: 80, recentElections } };
    });
    return healthLine(healthOf(place, rows));
  };
  const healthy = 'PROTECTED: the VM tolerates 1 host failure';
  const advice = 'Relieve or repair the hosts whose heartbeats stop. Run: falcon events /db';
  t.equal(after([2, 2, 2], 320), healthy);
  t.equal(after([3, 3, 3], 80), `${healthy}; 3 unplanned elections in 15 minutes. ${advice}`);
  t.equal(
    after([0, 4], 320),
    `${healthy}; 4 unplanned elections in 15 minutes, so the lease is now 320 ms. ${advice}`,
    'also if the primary has restarted since',
  );
  t.equal(
    after([3, 3, 3], 80, alone),
    'UNPROTECTED: h2 and h3 are out of sync; 3 unplanned elections in 15 minutes. Run: falcon sync /db --node h2',
    'the remedy of a fault comes first',
  );
  t.end();
});

t.test('a VM that does not serve', (t) => {
  t.equal(
    line({ outage: 'stopped', power: { desired: 'stopped', lastHalt: 'poweroff' } }),
    'STOPPED: the VM powered itself off. Run: falcon up /db',
  );
  t.match(line({ ...alone, outage: 'held' }), /^DOWN: output is held/);
  t.match(line({ outage: 'booting' }), /^DOWN: the VM is starting/);
  t.match(line({ ...away, outage: 'waiting' }), /^DOWN: the VM waits .*Run: falcon status \/db$/);
  t.equal(
    line(
      { primary: null, standings: { h2: 'unreachable', h3: 'unreachable' } },
      { h2: 'HOST_UNREACHABLE', h3: 'DAEMON_UNREACHABLE' },
    ),
    'DOWN: no host serves: electing a primary needs 2 of the 3 members; h2 and h3 are unreachable. ' +
      'Power h2 on, or repair its network. Run: falcon up /db --node h3 --no-wait',
  );
  t.end();
});

t.test('without the word of the current primary the state is unknown', (t) => {
  t.match(line({}, { h1: 'HOST_UNREACHABLE' }), /^UNKNOWN: h2 follows the primary h1/);
  const deposed = rowsOf({ outage: 'failover' })[0]!;
  const follower = { ...rowsOf({ primary: 'h3' })[1]!, view: 2 };
  t.match(healthOf(place, [deposed, follower, failed('h3', 'HOST_UNREACHABLE')]), { state: 'UNKNOWN' });
  t.end();
});

await t.test('when no replica responds, their hosts tell stopped from down from unknown', async (t) => {
  const stateOf = async (...fates: readonly string[]): Promise<string> => {
    const rows = fates.map((fate, i) =>
      failed(`h${i + 1}`, fate === 'lost' ? 'HOST_UNREACHABLE' : 'DAEMON_UNREACHABLE'),
    );
    const host = (node: string): Host => {
      const fate = fates[rows.findIndex((row) => row.node === node)];
      const last = {
        decision: fate === 'killed' ? 'start' : 'stop',
        severity: fate === 'failed' ? 'recoverable' : 'corrected',
      };
      return {
        fate: () => Promise.resolve({ running: fate === 'running', ended: null }),
        journal: () => Promise.resolve([last]),
      } as unknown as Host;
    };
    return (await checkHealth({ ...place, host }, rows)).state;
  };
  t.equal(await stateOf('stopped', 'stopped', 'lost'), 'STOPPED');
  t.equal(await stateOf('stopped', 'killed', 'killed'), 'DOWN');
  t.equal(await stateOf('failed', 'failed', 'lost'), 'DOWN');
  t.equal(await stateOf('stopped', 'lost', 'lost'), 'UNKNOWN');
  t.equal(await stateOf('running', 'running', 'killed'), 'UNKNOWN');
});

t.test('a directory stays one word, and the line stays one line', (t) => {
  const directory = `/srv/it's $(false) "a" vm`;
  const script = `falcon() { printf '%s\\n' "$@"; }; ${falconCommand('up', directory, '--node', 'h3')}`;
  t.equal(execFileSync('sh', ['-c', script], { encoding: 'utf8' }), `up\n${directory}\n--node\nh3\n`);
  t.equal(healthLine({ state: 'DOWN', reason: 'a\n\x1b[Jb', remedy: null }), 'DOWN: a [Jb');
  t.end();
});

t.test('a setting that switches a guarantee off is named', (t) => {
  const rows = rowsOf({}).map((row) => ({ ...row, release: { ...row.release, mode: 'immediate' as const } }));
  t.match(healthLine(healthOf(place, rows)), /^PROTECTED: .*; output.release is immediate, so/);
  t.end();
});

t.test('a VM that no client reaches is down', (t) => {
  t.match(line({ tolerated: 0, outage: 'blocked' }), /^DOWN: the VM runs, but its output has waited/);
  t.match(line({ tolerated: 0, outage: 'disconnected' }), /^DOWN: .* cut off from the LAN/);
  t.end();
});

void t.test('the verdict counts machines, not names', (t) => {
  /** For each member its boot id and network namespace, as `a1`. */
  const on = (...hosts: string[]): string => {
    const rows = rowsOf({}).map((row, i) => ({
      ...row,
      hostId: { boot: hosts[i]![0]!, network: Number(hosts[i]![1]) },
    }));
    return healthLine(healthOf(onHosts, rows));
  };
  const trial = 'PROTECTED: the VM tolerates 1 replica failure, but one machine holds all replicas';
  const shared = /^UNPROTECTED: the VM tolerates no host failure; h2 and h3 are on the same host\. Move one/;
  t.equal(on('a1', 'b1', 'c1'), 'PROTECTED: the VM tolerates 1 host failure');
  t.equal(on('a1', 'a2', 'a3'), trial);
  for (const hosts of ['a1 b1 b1', 'a1 b1 b2', 'a1 a2 a2']) t.match(on(...hosts.split(' ')), shared, hosts);
  const local = threeHosts.nodes.map((node) => ({ ...node, netns: node.name }));
  t.equal(healthLine(healthOf({ ...place, config: { ...threeHosts, nodes: local } }, rowsOf({}))), trial);

  const ofFive = (boots: string): number => {
    const rows = boots
      .split('')
      .map((boot, i) => ({ ...rowsOf({})[0]!, node: `h${i}`, hostId: { boot, network: 1 } }));
    return hostTolerance(onHosts.config, rows, { tolerated: 2, designed: 2 }).tolerated;
  };
  t.same(['abcde', 'aabcd', 'aabbc', 'abccc'].map(ofFive), [2, 1, 1, 0]);
  t.end();
});

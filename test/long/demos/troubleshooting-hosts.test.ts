/** The symptoms of the troubleshooting page that need hosts of their own: `health` tells a dead host from a stopped daemon. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { loadConfig } from '../../../src/api/directory/cluster.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { Operator } from '../../support/advice.js';
import { Machines, whyNoMachines } from '../../support/machines.js';

const timeout = 1_200_000;
t.setTimeout(timeout);

const directory = '/srv/db';
const members = ['h1', 'h2', 'h3'];
const deadHost = 'UNPROTECTED: the VM serves on h2; h1 is unreachable. Power h1 on, or repair its network';

void t.test('troubleshooting hosts', { skip: whyNoMachines() ?? false, timeout }, async (t) => {
  const builder = join(repositoryRoot, 'cluster/package/build');
  const deb = execFileSync(builder, ['--for-tests'], { encoding: 'utf8' }).trim();
  const machines = await Machines.start({ names: [...members, 'spare'], deb });
  t.teardown(() => machines.stop());
  const succeeds = (t: Test, host: string, line: string): void => {
    const ran = machines.ssh(host, line);
    t.equal(ran.status, 0, `${host}: ${line}`, ran);
  };
  const hosts = members.map((name) => `--host root@${name}`).join(' ');
  succeeds(
    t,
    'spare',
    `falcon init ${directory} ${hosts} --bridge br0 --address 10.88.0.50/24 --backups passive`,
  );
  succeeds(t, 'spare', `falcon up ${directory}`);
  const { cluster } = loadConfig(join(machines.root('spare'), directory));
  // The operator's machine has ssh keys, and the members have none.
  for (const name of members) succeeds(t, name, 'rm /root/.ssh/id_ed25519');
  const operatorOn = (t: Test, host: string): Operator =>
    new Operator(t, host === 'spare' ? directory : `/var/lib/falcon/${cluster}`, (line) =>
      Promise.resolve(machines.ssh(host, line)),
    );
  /** The primary, then the backups. */
  const protectedMembers = async (t: Test): Promise<[string, string]> => {
    await operatorOn(t, 'spare').isHelped();
    const primary = (await operatorOn(t, 'spare').health()).servesOn!;
    return [primary, members.find((name) => name !== primary)!];
  };

  await t.test("the primary's host is dead", { timeout }, async (t) => {
    const [dead, survivor] = await protectedMembers(t);
    await machines.kill(dead);
    const { servesOn, remedy } = await operatorOn(t, 'spare').sees(deadHost);
    t.ok(members.includes(servesOn!) && servesOn !== dead);
    t.equal(remedy, null, 'no command can start it');
    const operator = operatorOn(t, survivor);
    const followed = await operator.follows({
      quotes: [deadHost],
      act: { asked: /^Power (\S+) on/, does: (host) => machines.boot(host) },
    });
    t.equal(followed.servesOn, servesOn, 'a member without ssh keys knows that too');
    await operator.isHelped();
  });

  await t.test('a daemon is stopped, on a host that denies ssh', { timeout }, async (t) => {
    const [primary, stopped] = await protectedMembers(t);
    succeeds(t, stopped, `systemctl stop falcond@${cluster}`);
    await operatorOn(t, primary).follows({
      quotes: ['The host of h2 is up, but denies ssh from here'],
      act: { asked: /On (\S+), run: (.*)$/, does: (host, line) => succeeds(t, host, line) },
    });
    await operatorOn(t, primary).isHelped();
  });

  await t.test('the stopped daemon is the only one that can be asked', { timeout }, async (t) => {
    const [, stopped] = await protectedMembers(t);
    succeeds(t, stopped, `systemctl stop falcond@${cluster}`);
    await operatorOn(t, stopped).follows({ quotes: ['UNKNOWN:', 'no replica responds'] });
    await operatorOn(t, stopped).isHelped();
  });

  await t.test('a host is lost', { timeout }, async (t) => {
    const [, lost] = await protectedMembers(t);
    await machines.kill(lost);
    const operator = operatorOn(t, 'spare');
    await operator.follows({
      quotes: [
        deadHost,
        'If it is lost, replace it: falcon member replace /srv/db --node h1 --host HOST --start',
      ],
      act: {
        asked: /replace it: (.*)$/,
        does: (line) => succeeds(t, 'spare', line.replace('HOST', 'root@spare')),
      },
    });
    await operator.isHelped();
  });
});

/** Packaged hosts with a real sshd, whose keys are restricted as docs/operating/fleet-key.md says. */
import { execFileSync } from 'node:child_process';
import { appendFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { Machines, whyNoMachines } from '../../support/machines.js';

const names = ['h1', 'h2', 'h3'];
const options = { skip: whyNoMachines() ?? false, timeout: 580_000 };
t.setTimeout(590_000);

/** Gives each host a key of its own, which all hosts accept with the manual's options. */
function restrictKeys(machines: Machines) {
  const manual = readFileSync(join(repositoryRoot, 'docs/operating/fleet-key.md'), 'utf8');
  const setUp = /```sh\n([^`]+)```/.exec(manual)![1]!;
  const keyOptions = /^(restrict,.*) ssh-ed25519 /m.exec(manual)![1]!;
  const sshFile = (host: string, file: string) => join(machines.root(host), 'root/.ssh', file);
  for (const name of names) {
    machines.output(name, `set -e; rm /root/.ssh/id_ed25519\n${setUp}`);
    const line = `${keyOptions} ${readFileSync(sshFile(name, 'id_ed25519.pub'), 'utf8')}`;
    for (const host of names) appendFileSync(sshFile(host, 'authorized_keys'), line);
  }
}

void t.test('a host runs a VM on the others, and gets no shell there', options, async (t) => {
  const deb = execFileSync(join(repositoryRoot, 'cluster/package/build'), { encoding: 'utf8' }).trim();
  const machines = await Machines.start({ names, deb });
  t.teardown(() => machines.stop());
  restrictKeys(machines);
  const onH1 = (line: string) => machines.ssh('h1', line);

  t.match(onH1('ssh -o BatchMode=yes root@h2 falcon-host serve </dev/null'), { status: 0 });
  t.match(onH1('ssh -o BatchMode=yes root@h2 touch /root/was-here'), { status: 8, err: /HOST_RESTRICTED/ });
  t.equal(machines.ssh('h2', 'test -e /root/was-here').status, 1);
  t.match(onH1('ssh -o BatchMode=yes -W localhost:22 root@h2'), { err: /administratively prohibited/ });

  const hosts = names.map((name) => `--host root@${name}`).join(' ');
  t.match(onH1(`falcon init /root/vm ${hosts} --bridge br0 --address 10.88.0.50/24`), { status: 0 });
  t.match(onH1('falcon up /root/vm'), { status: 0 });
  t.match(onH1('falcon health /root/vm'), { status: 0, out: /^PROTECTED/ });
  t.match(onH1('falcon down /root/vm'), { status: 0 });
});

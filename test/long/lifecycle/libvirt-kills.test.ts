/** Whatever dies while a VM is moved from or to libvirt, one instance is left, or the command can be repeated. */
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { formerNodes } from '../../../src/api/config/membership.js';
import { loadConfig } from '../../../src/api/directory/cluster.js';
import { guestIdentity } from '../../../src/api/host/guest-identity.js';
import { daemonProcess } from '../../../src/api/host/lifecycle.js';
import { openCluster } from '../../../src/hosts/open-cluster.js';
import { findQemu } from '../../../src/lib/guest-processes.js';
import { signal } from '../../../src/lib/processes.js';
import { waitUntil } from '../../../src/lib/time.js';
import { answered, fetchAll } from '../../../src/operations/replicas.js';
import { Shop } from '../../support/libvirt.js';
import { whyNoNamespaces } from '../../support/network.js';
import { hasEnded } from '../../support/processes.js';

const timeout = 1_800_000;
const options = { skip: whyNoNamespaces() ?? false, timeout };
t.setTimeout(6 * timeout);

type Victim = 'command' | 'libvirtd' | "the domain's QEMU" | "Falcon's QEMU" | 'daemons' | 'host';
type Run = (env: NodeJS.ProcessEnv) => ReturnType<Shop['protect']>;

/** The step of `unprotect` that does not ask libvirt: the first of two members is gone. */
const removal = 'the last member removal';

/** A virsh that stands still before the first request that contains $STEP, until the test lets it go on. */
const wrapper = `#!/bin/sh
case "$*" in *"$STEP"*)
  if mkdir "$PLACE/reached" 2>/dev/null; then until [ -e "$PLACE/go" ]; do sleep 0.05; done; fi
  [ ! -s "$PLACE/go" ] || exit 1
esac
exec /usr/bin/virsh "$@"
`;

async function replicaPids({ host }: Shop, kind: 'daemon' | 'guest'): Promise<number[]> {
  if (!existsSync(join(host.cluster, 'falcon.json'))) return [];
  const rows = answered(await fetchAll(openCluster(host.cluster)));
  return rows.flatMap(({ pid, guest }) => (kind === 'daemon' ? pid : (guest.pid ?? [])));
}

/** Includes a member that was removed and is not yet stopped. */
function falconPids({ host }: Shop): number[] {
  if (!existsSync(join(host.cluster, 'falcon.json'))) return [];
  const place = openCluster(host.cluster);
  return [...place.config.nodes, ...formerNodes(place.config)].flatMap(({ name }) =>
    [daemonProcess(host.cluster, name), ...findQemu(guestIdentity(place, name))].flatMap(
      (one) => one?.pid ?? [],
    ),
  );
}

function commandPid({ host }: Shop): number {
  const children = readFileSync(`/proc/${process.pid}/task/${process.pid}/children`, 'utf8')
    .trim()
    .split(' ');
  return Number(
    children.find(
      (pid) =>
        /protect\0/.test(readFileSync(`/proc/${pid}/cmdline`, 'utf8')) &&
        readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(host.uri),
    ),
  );
}

async function pidsOf(shop: Shop, victim: Victim): Promise<number[]> {
  const { host } = shop;
  const domain = async (): Promise<number[]> =>
    (await shop.domain.state()) === 'off' ? [] : [host.qemuPid('shop')];
  if (victim === 'command') return [commandPid(shop)];
  if (victim === 'libvirtd') return [host.daemonPid];
  if (victim === "the domain's QEMU") return domain();
  if (victim === "Falcon's QEMU") return replicaPids(shop, 'guest');
  if (victim === 'daemons') return replicaPids(shop, 'daemon');
  return [commandPid(shop), ...(await domain()), ...falconPids(shop), host.daemonPid];
}

/** As the units do on real hosts, while the command goes on. */
async function restartDaemons(shop: Shop, pids: readonly number[]): Promise<void> {
  if (pids.length === 0) return;
  await waitUntil(() => pids.every(hasEnded), { timeoutMs: 10_000, everyMs: 20 });
  const place = openCluster(shop.host.cluster);
  for (const { name } of place.config.nodes) await place.host(name).start();
}

/** Kills before that request to libvirt, and then repeats the command as often as an operator would be told to. */
async function disturb(t: Test, shop: Shop, run: Run, victim: Victim, step: string): Promise<void> {
  const { scratch, host, domain } = shop;
  for (const name of ['reached', 'go']) rmSync(join(scratch, name), { recursive: true, force: true });
  writeFileSync(join(scratch, 'virsh'), wrapper, { mode: 0o755 });
  const first = run({ PATH: `${scratch}:${process.env['PATH']}`, PLACE: scratch, STEP: step });
  const isReached = (): boolean =>
    step === removal ? loadConfig(host.cluster).nodes.length < 3 : existsSync(join(scratch, 'reached'));
  const reached = await waitUntil(isReached, { timeoutMs: 120_000, everyMs: 20 });
  if (!reached) throw new Error(`${step} is not reached: ${(await first).err}`);
  const pids = await pidsOf(shop, victim);
  for (const pid of pids) signal(pid, 'SIGKILL');
  if (victim === 'daemons') await restartDaemons(shop, pids);
  writeFileSync(join(scratch, 'go'), victim === 'command' || victim === 'host' ? 'never' : '');
  const { status } = await first;
  if (victim === 'libvirtd' || victim === 'host') await host.startDaemon();
  let ran = status === 0 ? await first : await run({});
  // On real hosts the units start the replicas.
  if (step === removal && ran.status !== 0) {
    const up = await shop.falcon(['up', host.cluster]);
    t.equal(up.status, 0, `it starts after: ${ran.err.trim()}`, { up });
    ran = await run({});
  }
  if (/the domain is off/.test(ran.out)) {
    await domain.run('start');
    await shop.reconnect();
    ran = await run({});
  }
  t.equal(ran.status, 0, `${victim} dies before ${step}`, { ran });
}

/** `keeps`: the guest's memory and its connection survive. Its disk always has the last flushed write. */
async function judge(
  t: Test,
  shop: Shop,
  keeps: boolean,
  side: 'falcon' | 'libvirt',
  mark: string,
): Promise<void> {
  if (keeps) t.ok(await shop.counts(), 'the connection continues');
  else await shop.reconnect();
  t.equal(await shop.recall(), mark, 'the disk is the newest');
  t.equal(await shop.domain.state(), side === 'falcon' ? 'off' : 'running');
  t.equal((await replicaPids(shop, 'daemon')).length, side === 'falcon' ? 3 : 0);
}

/** A request to libvirt from each step of the move, in their order. */
const stepsIn = [
  ...['blockdev-mirror', 'getfd', 'block-job-cancel', 'migrate-continue', 'set_link'],
  ...['define', 'destroy', 'autostart'],
];
const stepsOut = [removal, 'restore', 'resume', 'define', 'autostart'];

/** The steps before which the victim has the only good copy of the guest's memory. */
const fatal: Readonly<Record<Victim, Record<'in' | 'out', readonly string[]>>> = {
  command: { in: [], out: [] },
  libvirtd: { in: [], out: [] },
  "the domain's QEMU": { in: stepsIn.slice(0, 5), out: stepsOut.slice(2) },
  "Falcon's QEMU": { in: stepsIn.slice(6), out: stepsOut.slice(0, 2) },
  daemons: { in: [], out: [] },
  host: { in: stepsIn, out: stepsOut },
};

const only = process.env['VICTIM'];
for (const victim of Object.keys(fatal) as Victim[])
  if (only === undefined || victim.includes(only))
    void t.test(`${victim} dies`, options, async (t) => {
      const shop = await Shop.start(t, '--graphics', 'none');
      for (const [index, stepIn] of stepsIn.entries()) {
        await shop.remember(`before ${stepIn}`);
        await disturb(t, shop, (env) => shop.protect([], env), victim, stepIn);
        await judge(t, shop, !fatal[victim].in.includes(stepIn), 'falcon', `before ${stepIn}`);
        const stepOut = stepsOut[index];
        await shop.remember(`after ${stepIn}`);
        if (stepOut === undefined) t.match(await shop.unprotect(), { status: 0 });
        else await disturb(t, shop, (env) => shop.unprotect([], env), victim, stepOut);
        await judge(t, shop, !fatal[victim].out.includes(stepOut ?? ''), 'libvirt', `after ${stepIn}`);
        rmSync(shop.host.cluster, { recursive: true, force: true });
      }
    });

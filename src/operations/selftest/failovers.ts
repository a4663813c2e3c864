/** Makes each host the primary in turn, audits its checkpoints, and kills it under load. */
import { nodeNamed } from '../../api/directory/cluster.js';
import { isServing } from '../../api/admin/status.js';
import { bounds } from '../../lib/bounds.js';
import { transferLeadership } from '../lifecycle/transfer-leader.js';
import { waitForReplica } from '../lifecycle/waiting.js';
import { fetchAll, primaryOf } from '../replicas.js';
import type { Load } from './client.js';
import { examineGuest } from './guest-checks.js';
import { sample } from './measure.js';
import type { Failover } from './report.js';
import { awaitProtection, type RunningVm, silent } from './throwaway.js';

export async function failEachHost(vm: RunningVm, load: Load): Promise<void> {
  const { cluster, client, checks, seen, output } = vm;
  const nodes = cluster.config.nodes.filter((node) => node.vm).map(({ name }) => name);
  let audited = 0;
  client.setLoad(load);
  for (const node of nodes) {
    const before = client.newest!;
    output.say(`${node}: auditing its checkpoints`);
    await checks.during('failover', () => makePrimary(vm, node));
    audited += await checks.during('audit', () => audit(vm, node));
    output.say(`${node}: killing the test VM's primary`);
    await checks.during('failover', async () => {
      // The audit repairs what it finds, so the backups must get ordinary checkpoints again. Those of a busy guest
      // come well after its replies, so a reply that leaves too early is still uncovered at the kill.
      await sample(client, { ...load, busy: true });
      await makePrimary(vm, node);
      seen.failovers.push(await killPrimary(vm, node));
    });
    client.setLoad(load);
    await examineGuest(client, before, checks);
    await checks.during('failover', () => bringBack(vm, node));
  }
  checks.pass('audit', `${audited} checkpoints matched the guest's full state`);
  checks.pass('failover', `the VM survived the loss of each of ${nodes.join(', ')}, and was protected again`);
}

async function makePrimary(vm: RunningVm, node: string): Promise<void> {
  while ((await awaitProtection(vm)).node !== node)
    await vm.deadline.within(transferLeadership(vm.cluster, node));
}

/** Returns how many checkpoints were compared. */
async function audit({ cluster, client, checks }: RunningVm, node: string): Promise<number> {
  const host = cluster.host(node);
  let result = await host.ask('audit', { checkpoints: bounds.selftestAudits });
  const advances = async (): Promise<boolean> => {
    const { remaining } = result;
    result = await host.ask('audit', {});
    return result.remaining < remaining;
  };
  while (result.remaining > 0) await client.until(advances, () => `${node} takes no checkpoints`);
  if (result.differences > 0)
    checks.fail('audit', `checkpoints of ${node} missed ${[...new Set(result.examples)].join(', ')}`);
  else if (result.audited < bounds.selftestAudits)
    checks.fail('audit', `only ${result.audited} checkpoints of ${node} were audited`);
  return result.audited;
}

/** It is frozen until another host serves: a dead host closes no connection, which would speed up the election. */
async function killPrimary({ cluster, agents, client }: RunningVm, from: string): Promise<Failover> {
  let to = from;
  const hasSuccessor = async (): Promise<boolean> => {
    const primary = primaryOf(await fetchAll(cluster, from));
    if (primary !== null && isServing(primary)) to = primary.node;
    return to !== from;
  };
  const answers = await client.record(async () => {
    await client.fresh();
    await agents.kill(from, 'freeze');
    await client.until(hasSuccessor, () => `no host has taken over from ${from}`);
    await client.fresh();
  });
  await agents.kill(from, 'kill');
  const gaps = answers.slice(1).map(({ receivedMs }, at) => receivedMs - answers[at]!.receivedMs);
  return { from, to, outageMs: Math.round(Math.max(...gaps)) };
}

async function bringBack(vm: RunningVm, node: string): Promise<void> {
  const { cluster, deadline } = vm;
  // systemd may have started it again already.
  await cluster.host(node).start();
  await waitForReplica(cluster, nodeNamed(cluster.config, node), deadline, silent);
  await awaitProtection(vm);
}

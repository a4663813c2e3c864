/** A command hangs or dies partway, and another one runs meanwhile. The advice of `health` must then restore protection. */
import { mkdirSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { diskPlaces, nodeNamed } from '../../src/api/directory/cluster.js';
import { LockFile } from '../../src/hosts/lock-file.js';
import { signal } from '../../src/lib/processes.js';
import { splitQuoted } from '../../src/lib/shell.js';
import type { Health } from '../../src/operations/observe/health.js';
import type { Cluster } from './cluster.js';
import { limits } from './limits.js';
import type { Action, Step } from './step.js';

type Line = readonly [name: string, args: readonly string[]];

const storageOf = ({ directory }: Cluster): string => join(dirname(directory), 'storage');

function changes({ cluster, primary, someMember }: Step): Line[] {
  return [
    ['disk move', ['--storage', storageOf(cluster)]],
    ['disk resize', ['--size', `${(primary.hardware?.disks[0] ?? 0) + 8}M`]],
    ['restart', []],
    ['down --node', [someMember]],
    ['member replace --stop --start', ['--node', someMember]],
  ];
}

async function overlap(step: Step): Promise<void> {
  const { cluster, random, run } = step;
  // A replacement would lose the volumes of its host.
  const lines = changes(step).filter(
    ([name]) => !name.includes('replace') || !cluster.hasVolumes(step.someMember),
  );
  const first = random.chance(0.5) ? lines[0]! : random.pick(lines);
  const second = random.chance(0.5) ? first : random.pick(lines);
  mkdirSync(storageOf(cluster), { recursive: true, mode: 0o700 });
  run.checker.faultBegan('overlapping commands');
  const file = new LockFile(cluster.directory);
  const earlier = file.record?.holder.id;
  let hasEnded = false;
  const ended = cluster.attempt(...first).finally(() => (hasEnded = true));
  await run.until('the command to take the lock', () => hasEnded || file.record?.holder.id !== earlier);
  await Promise.race([ended, run.interrupt.pause(random.below(random.pick(limits.overlapAfterMs)))]);
  const fault = random.pick(['SIGSTOP', 'SIGSTOP', 'SIGKILL'] as const);
  const send = (name: NodeJS.Signals, pid: number): void => void (hasEnded || signal(pid, name));
  const pid = file.record!.holder.pid;
  run.announce(`  ${hasEnded ? 'it has ended before' : 'it gets'} ${fault}`);
  send(fault, pid);
  try {
    // Otherwise the second command waits until the hosts end the silent one's lock.
    if (random.chance(0.7)) await cluster.falcon('unlock');
    const meanwhile = cluster.attempt(...second);
    await Promise.race([meanwhile, run.interrupt.pause(random.below(limits.overlapLastsMs))]);
    send('SIGCONT', pid);
    const results = [await meanwhile, ...(fault === 'SIGKILL' ? [] : [await ended])];
    const crashed = results.find(
      ({ status, stderr }) => status === null || /INTERNAL|INVARIANT/.test(stderr),
    );
    if (crashed !== undefined) throw new Error(`a command hung or crashed: ${crashed.stderr}`);
  } finally {
    send('SIGKILL', pid);
  }
  await followAdvice(step);
  await moveBack(cluster);
}

async function followAdvice({ cluster, run }: Step): Promise<void> {
  const isProtected = async (): Promise<boolean> => {
    const { state, remedy } = JSON.parse((await cluster.attempt('health --json', [])).stdout) as Health;
    for (const command of remedy?.split(' && ') ?? []) {
      const words = splitQuoted(command)!.slice(1);
      const at = words.indexOf(cluster.directory);
      if (!words.includes('--watch'))
        await cluster.attempt(words.slice(0, at).join(' '), words.slice(at + 1));
    }
    return state === 'PROTECTED';
  };
  await run.until('the advice of health to restore protection', isProtected, limits.retryMs);
}

/** The other actions expect the disks in the nodes' directories. */
async function moveBack(cluster: Cluster): Promise<void> {
  const { directory, config } = cluster.place;
  const moved = cluster.guests.filter((name) => nodeNamed(config, name).storage !== undefined);
  for (const name of moved)
    for (const { path } of diskPlaces(
      { directory, config },
      { ...nodeNamed(config, name), storage: undefined },
    ))
      rmSync(path, { force: true });
  if (moved.length > 0) await cluster.falcon('disk move --no-storage');
  rmSync(storageOf(cluster), { recursive: true });
}

export const overlapAction: Action = { name: 'overlap', lowersTolerance: true, perform: overlap };

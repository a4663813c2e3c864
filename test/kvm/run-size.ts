// Runs size-inside.ts where KVM works.
import { join } from 'node:path';

import { repositoryRoot } from '../../src/lib/root.js';
import { buildPeer } from '../qemu/lab.js';
import { runWithKvm } from '../support/kvm.js';
import type { SizePlan, SizeReport } from './size-inside.js';

export const timeoutMs = 900_000;

/** `directory`: for a program that is built. `slow`: as in KvmOptions. */
export async function measureSizes(
  directory: string,
  options: Omit<SizePlan, 'peer'>,
  slow = 1,
): Promise<SizeReport[]> {
  const plan: SizePlan = { ...options, peer: buildPeer(directory) };
  const inside = join(repositoryRoot, 'dist/test/kvm/size-inside.js');
  const ran = await runWithKvm([process.execPath, inside, JSON.stringify(plan)], { timeoutMs, slow });
  if (ran.ended !== 0) throw new Error(`size-inside.js exited with ${ran.ended}:\n${ran.stderr}`);
  return JSON.parse(ran.stdout) as SizeReport[];
}

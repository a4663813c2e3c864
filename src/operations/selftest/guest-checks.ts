/** Whether the guest has come through unharmed: by its own checks, and by what its client knows. */
import { bounds } from '../../lib/bounds.js';
import { type Answer, type Client, noLoad } from './client.js';
import { faultKinds, guestLimits, interruptSources } from './protocol.js';
import type { Checks } from './report.js';

const faultTexts = {
  memory: 'pages with wrong contents',
  registers: 'registers that disagreed with memory',
  disk: 'sectors with wrong contents',
  interrupts: 'lost or repeated interrupts',
  clock: 'steps backwards',
} as const;

/** Call it under a load that writes, after each failover. `before`: a reply from before that. */
export async function examineGuest(client: Client, before: Answer, checks: Checks): Promise<void> {
  await checks.during('writes', () => readBack(client, checks));
  await checks.during('interrupts', () => awaitInterrupts(client));
  await checks.during('memory', () => sweepMemory(client));
  const wrong = whyClockIsWrong(before, client.newest!);
  if (wrong !== null) checks.fail('clock', wrong);
}

/** Ends the load, and checks what was written since the last failover too. */
export async function examineAtRest(client: Client, checks: Checks): Promise<void> {
  client.setLoad(noLoad);
  await checks.during('memory', () => sweepMemory(client));
  await checks.during('writes', () => readBack(client, checks));
}

async function readBack(client: Client, checks: Checks): Promise<void> {
  // A write that is acknowledged later may have come after the read.
  const acknowledged = [...client.acknowledged];
  const values: number[] = [];
  for (let key = 0, { keys } = client; key < keys; key += guestLimits.keysPerRead)
    values.push(...(await client.read(key)));
  const lost = acknowledged.filter(({ key, value }) => values[key] !== value).length;
  if (lost > 0)
    checks.fail('writes', `${lost} of ${acknowledged.length} acknowledged writes are lost or changed`);
}

/** The guest requests an interrupt only when it has the one before. */
async function awaitInterrupts(client: Client): Promise<void> {
  const { interrupts: before } = await client.fresh();
  const missing = (): string[] =>
    interruptSources.filter((_, at) => client.newest!.interrupts[at] === before[at]);
  await client.until(
    () => missing().length === 0,
    () => `the guest gets no ${missing().join(', no ')}`,
  );
}

async function sweepMemory(client: Client): Promise<void> {
  const sweep = ++client.sweep;
  await client.until(
    () => client.newest!.sweep === sweep,
    () => 'the guest does not finish checking its memory',
  );
}

/** An emulated guest has only the TSC, whose rate is not known here. */
function whyClockIsWrong(before: Answer, after: Answer): string | null {
  if (after.clock <= before.clock) return 'it has not advanced';
  if (!after.hasKvmclock) return null;
  const elapsedMs = Number(after.clock - before.clock) / 1e6;
  // Each reading was taken between its request and its reply.
  const aheadMs = elapsedMs - (after.receivedMs - before.sentMs);
  const behindMs = after.sentMs - before.receivedMs - elapsedMs;
  if (aheadMs > bounds.selftestClockMs) return `it has gained ${Math.round(aheadMs)} ms`;
  return behindMs > bounds.selftestClockMs ? `it has lost ${Math.round(behindMs)} ms` : null;
}

export function noteFaults({ faults }: Client, checks: Checks): void {
  for (const [at, kind] of faultKinds.entries())
    if (faults[at]! > 0) checks.fail(kind, `${faultTexts[kind]}: ${faults[at]}`);
}

/** At the end of a complete run. A check that has failed stays so. */
export function passGuest({ newest, acknowledged }: Client, checks: Checks): void {
  const { pages, interrupts, hasKvmclock } = newest!;
  checks.pass('writes', `all ${acknowledged.length} acknowledged writes were read back`);
  checks.pass('memory', `${pages} page writes were verified`);
  checks.pass('registers', 'they agreed with memory at each page write');
  checks.pass('disk', 'every written sector agrees with memory');
  checks.pass(
    'interrupts',
    `${interrupts.reduce((a, b) => a + b)} from timers, vCPUs and the disk; none was lost`,
  );
  checks.pass(
    'clock',
    hasKvmclock ? 'kvmclock and the TSC never went back, and kvmclock kept time' : 'the TSC never went back',
  );
}

/** The latency and the sustainable dirty rate of the test VM. */
import { bounds } from '../../lib/bounds.js';
import { type Answer, type Client, type Load, noLoad } from './client.js';
import type { DirtyStep, Latencies, Observations } from './report.js';

const samplesMin = 10;
/** Of the offered rate. A sample begins and ends between checkpoints, so it is not exact. */
const sustainedShare = 0.85;

function hundredths(value: number): number {
  return Math.round(100 * value) / 100;
}

function medianMs(answers: readonly Answer[]): number {
  const sorted = answers.map(({ roundTripMs }) => roundTripMs).sort((a, b) => a - b);
  return hundredths(sorted[sorted.length >> 1]!);
}

function spanMs(answers: readonly Answer[]): number {
  return answers.at(-1)!.receivedMs - answers[0]!.receivedMs;
}

/** The replies of a short time under `load`, which stays. */
export async function sample(client: Client, load: Load): Promise<Answer[]> {
  client.setLoad(load);
  await client.fresh();
  return client.record((answers) =>
    client.until(() => answers.length >= samplesMin && spanMs(answers) >= bounds.selftestSampleMs),
  );
}

export async function measureLatencies(client: Client): Promise<Latencies> {
  return {
    replyMs: medianMs(await sample(client, noLoad)),
    writeMs: medianMs(await sample(client, { ...noLoad, kind: 'write' })),
  };
}

export function compareLatencies(unreplicated: Latencies, replicated: Latencies): Observations['latency'] {
  const added = {
    replyMs: hundredths(replicated.replyMs - unreplicated.replyMs),
    writeMs: hundredths(replicated.writeMs - unreplicated.writeMs),
  };
  return { unreplicated, protected: replicated, added };
}

export interface Ramp {
  readonly mostBytesPerSecond: number;
  /** Without load. */
  readonly replyMs: number;
  readonly isProtected: () => Promise<boolean>;
}

/** Doubles the rate until it is not sustained. A reply leaves after its checkpoint, so the pages that it counts are replicated. */
export async function measureDirtyRate(
  client: Client,
  ramp: Ramp,
): Promise<NonNullable<Observations['dirtyRate']>> {
  const steps: DirtyStep[] = [];
  for (let halvings = bounds.selftestRampSteps - 1; halvings >= 0; halvings--) {
    const step = await measureStep(client, ramp.mostBytesPerSecond / 2 ** halvings, ramp);
    steps.push(step);
    if (step.limit !== null) break;
  }
  client.setLoad(noLoad);
  const valid = steps.filter(({ limit }) => limit === null || limit === 'throughput');
  return { bytesPerSecond: Math.max(0, ...valid.map(({ bytesPerSecond }) => bytesPerSecond)), steps };
}

async function measureStep(client: Client, offered: number, ramp: Ramp): Promise<DirtyStep> {
  const answers = await sample(client, { kind: 'status', dirtyBytesPerSecond: offered });
  const bytes = (answers.at(-1)!.pages - answers[0]!.pages) * bounds.guestPageBytes;
  const bytesPerSecond = Math.round(Math.min((1000 * bytes) / spanMs(answers), offered));
  const step = { offeredBytesPerSecond: offered, bytesPerSecond, replyMs: medianMs(answers) };
  if (!(await ramp.isProtected())) return { ...step, limit: 'protection' };
  if (step.replyMs > ramp.replyMs + bounds.selftestSlowerMs) return { ...step, limit: 'latency' };
  return { ...step, limit: bytesPerSecond < sustainedShare * offered ? 'throughput' : null };
}

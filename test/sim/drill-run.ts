/** One seeded drill: a VM with a disk goes through a few episodes, and must be fully protected again after each. */
import { Random } from '../../src/lib/random.js';
import type { BackupSetting } from '../../src/lib/release-mode.js';
import { crashDuring, type DaemonFault, daemonFaultNames, daemonFaults } from './daemon-faults.js';
import { Drill } from './drill.js';
import { describe } from './engine.js';
import { evidenceFaults, type EvidenceName, evidenceNames } from './evidence-faults.js';
import {
  canStrike,
  grayFault,
  type GrayName,
  grayNames,
  type GrayVictim,
  grayVictims,
} from './gray-faults.js';
import {
  type HostShutdown,
  hostShutdownNames,
  hostShutdowns,
  rebootBeside,
  rebootDuring,
} from './host-shutdowns.js';
import { type LastingFault, lastingFaultNames, lastingFaults } from './lasting-faults.js';
import { changeMachine, changeNames, crashKinds, type MachineEpisode } from './machine-changes.js';
import { killAny, killTolerated, mishaps } from './mishaps.js';
import type { CheckpointCounts } from './native-simulation.js';
import { operations } from './operations.js';
import { pathFault, type PathFault, pathFaultNames } from './path-faults.js';
import { repairSteps } from './repair-steps.js';
import { rot, type RotEpisode, rotUpsets, rotVictims } from './rot.js';
import { mostlyDefaults, SeedFailure } from './run.js';
import { deployment, isDeploymentSeed, limits, mixedReleases } from './settings.js';
import { sharedDurationsMs, sharedFault, type SharedName, sharedNames } from './shared-faults.js';
import { killAtStep, type StreamStep, streamSteps, type Victim, victims } from './stream-steps.js';
import type { WorldOptions } from './world.js';

export type Operation = keyof typeof operations;
export type Mishap = keyof typeof mishaps;
export const operationNames = Object.keys(operations) as Operation[];
export const mishapNames = Object.keys(mishaps) as Mishap[];

/** `deaths`: which hosts die in the middle of it. */
export type Episode =
  | { readonly operation: Operation; readonly deaths: 'none' | 'tolerated' | 'any' }
  | { readonly mishap: Mishap; readonly deaths: 'none' | 'any' }
  | { readonly gray: GrayName; readonly victim: GrayVictim }
  | { readonly shared: SharedName; readonly forMs: number }
  | { readonly evidence: EvidenceName }
  | { readonly daemons: DaemonFault }
  | { readonly path: PathFault; readonly awaitsReturn?: true }
  | { readonly crashDuring: Operation; readonly afterMs: number }
  | { readonly shutdown: HostShutdown }
  | { readonly rebootDuring: Operation; readonly afterMs: number }
  | { readonly rebootBeside: GrayName }
  | { readonly lasting: LastingFault }
  | { readonly rot: RotEpisode }
  | { readonly machine: MachineEpisode }
  | { readonly step: StreamStep; readonly victim: Victim };

export interface DrillPlan {
  readonly world: WorldOptions;
  /** As Ledger has it. */
  readonly drawnShare: number;
  readonly episodes: readonly Episode[];
}

export interface DrillResult extends CheckpointCounts {
  readonly activations: number;
  readonly repairs: number;
  readonly adoptions: number;
  readonly records: number;
  readonly checkpoints: number;
  readonly toleratedDeaths: number;
  readonly boots: number;
  readonly unflushedLost: number;
  readonly recoveredHistories: number;
  readonly guardDecisions: number;
}

const episodesADrill = 2;
/** After these the VM must recover without an operator, whichever hosts die meanwhile. */
const interruptible: readonly Mishap[] = ['reset', 'guest crashes'];

const withRunningDaemons: readonly Operation[] = [
  'load',
  'transfer',
  'sync',
  'verify',
  'backup',
  'write bursts',
];

function randomEpisode(random: Random, witness: boolean): Episode {
  if (random.chance(0.25)) {
    const gray = random.pick(grayNames);
    const possible = grayVictims.filter((one) => canStrike(gray, one) && (witness || one !== 'witness'));
    return { gray, victim: random.pick(possible) };
  }
  if (random.chance(0.6))
    return {
      operation: random.pick(operationNames),
      deaths: random.pick(['none', 'none', 'tolerated', 'tolerated', 'any'] as const),
    };
  const mishap = random.pick(mishapNames);
  return { mishap, deaths: interruptible.includes(mishap) && random.chance(0.4) ? 'any' : 'none' };
}

/** None or one. It comes last and has its own generator, so it changes nothing in a seed's other episodes. */
function sharedEpisodes(seed: number): Episode[] {
  const random = new Random(seed + 11_000_027);
  return random.chance(0.25)
    ? [{ shared: random.pick(sharedNames), forMs: random.pick(sharedDurationsMs) }]
    : [];
}

/** As `sharedEpisodes`. */
function evidenceEpisodes(seed: number): Episode[] {
  const random = new Random(seed + 12_000_017);
  return random.chance(0.25) ? [{ evidence: random.pick(evidenceNames) }] : [];
}

/** As `sharedEpisodes`. */
function daemonEpisodes(seed: number): Episode[] {
  const random = new Random(seed + 13_000_027);
  if (random.chance(0.6)) return [];
  if (random.chance(0.6)) return [{ daemons: random.pick(daemonFaultNames) }];
  return [
    { crashDuring: random.pick(withRunningDaemons), afterMs: random.below(random.pick([40, 200])) / 2 },
  ];
}

/** As `sharedEpisodes`. */
function pathEpisodes(seed: number): Episode[] {
  const random = new Random(seed + 14_000_029);
  return random.chance(0.25) ? [{ path: random.pick(pathFaultNames) }] : [];
}

/** As `sharedEpisodes`. */
function shutdownEpisodes(seed: number): Episode[] {
  const random = new Random(seed + 15_000_017);
  if (random.chance(0.5)) return random.chance(0.1) ? [{ lasting: random.pick(lastingFaultNames) }] : [];
  if (random.chance(0.5)) return [{ shutdown: random.pick(hostShutdownNames) }];
  if (random.chance(0.5)) return [{ rebootBeside: random.pick(grayNames) }];
  return [{ rebootDuring: random.pick(withRunningDaemons), afterMs: random.below(200) / 2 }];
}

/** As `sharedEpisodes`. */
function repairEpisodes(seed: number, { backups, release }: WorldOptions): Episode[] {
  const random = new Random(seed + 16_000_057);
  if (backups !== 'active' || release !== 'compared' || random.chance(0.5)) return [];
  return [{ step: random.pick(repairSteps), victim: random.pick(victims) }];
}

/** As `sharedEpisodes`. */
function machineEpisodes(seed: number): Episode[] {
  const random = new Random(seed + 17_000_023);
  if (random.chance(0.75)) return [];
  const crash = { step: random.below(24), member: random.below(3), kind: random.pick(crashKinds) };
  return [{ machine: { change: random.pick(changeNames), ...(random.chance(0.7) && { crash }) } }];
}

/** As `sharedEpisodes`. */
function rotEpisodes(seed: number): Episode[] {
  const random = new Random(seed + 18_000_041);
  if (random.chance(0.75)) return [];
  const [victim, upset] = [random.pick(rotVictims), random.pick(rotUpsets)];
  return [{ rot: { victim, upset, isBusy: random.chance(0.3), isKnown: random.chance(0.7) } }];
}

/** A third of the seeds simulate README's deployment, unless `backups` is given. */
export function randomPlan(seed: number, backups?: BackupSetting): DrillPlan {
  const fixed = backups === undefined && isDeploymentSeed(seed) ? deployment : {};
  return drawnPlan(seed, backups, { ...fixed, ...mixedReleases(seed) });
}

/** The plan that a seed draws, with the settings of `fixed`. */
export function drawnPlan(
  seed: number,
  backups?: BackupSetting,
  fixed: Partial<WorldOptions> = {},
): DrillPlan {
  const random = new Random(seed);
  const witness = random.chance(0.15) || fixed.witness === true;
  const drawn: DrillPlan = {
    world: {
      members: random.chance(0.8) ? 3 : 5,
      seed,
      durability: 'disk',
      drift: 0.01,
      witness,
      shortLogs: random.chance(0.5),
      ...mostlyDefaults(seed, random.chance(0.7) ? 'compared' : 'synchronised', backups),
      onPoweroff: random.pick(['stop', 'restart'] as const),
      // Beside a witness, holding output would rightly end the service with one failure.
      whenUnprotected: !witness && random.chance(0.15) ? 'hold' : 'serve',
      ...fixed,
    },
    drawnShare: random.pick([0, 0.1, 0.3, 0.6]),
    episodes: [
      ...Array.from({ length: episodesADrill }, () => randomEpisode(random, witness)),
      ...sharedEpisodes(seed),
      ...evidenceEpisodes(seed),
      ...daemonEpisodes(seed),
      ...pathEpisodes(seed),
      ...shutdownEpisodes(seed),
      ...machineEpisodes(seed),
    ],
  };
  const plan = {
    ...drawn,
    episodes: [...drawn.episodes, ...repairEpisodes(seed, drawn.world), ...rotEpisodes(seed)],
  };
  const steps = streamSteps.filter(
    ({ world }) =>
      world.backups === (plan.world.backups ?? 'passive') && (world.members ?? 0) <= plan.world.members,
  );
  if (witness || steps.length === 0 || random.chance(0.6)) return plan;
  return {
    ...plan,
    episodes: plan.episodes.with(0, { step: random.pick(steps), victim: random.pick(victims) }),
  };
}

/** A non-deterministic service on three hosts, unless `changes` differ, with the defaults of such a new cluster. */
export function scriptedPlan(
  seed: number,
  episodes: readonly Episode[],
  changes: Partial<WorldOptions> = {},
): DrillPlan {
  const { world } = drawnPlan(seed);
  return {
    world: {
      ...world,
      members: 3,
      witness: false,
      release: 'compared',
      backups: undefined,
      whenUnprotected: 'serve',
      ...changes,
    },
    drawnShare: 0.5,
    episodes,
  };
}

async function play(drill: Drill, episode: Episode): Promise<void> {
  const { judge, random } = drill;
  if ('gray' in episode) return grayFault(drill, episode.gray, episode.victim);
  if ('shared' in episode) return sharedFault(drill, episode.shared, episode.forMs);
  if ('evidence' in episode) {
    judge.expectIncremental(null);
    return evidenceFaults[episode.evidence](drill);
  }
  if ('machine' in episode) return changeMachine(drill, episode.machine);
  if ('daemons' in episode) return daemonFaults[episode.daemons](drill);
  if ('path' in episode) {
    judge.expectIncremental(null);
    return pathFault(drill, episode.path, episode.awaitsReturn === true);
  }
  if ('crashDuring' in episode) {
    judge.expectIncremental(null);
    return crashDuring(drill, () => operations[episode.crashDuring](drill), episode.afterMs);
  }
  if ('shutdown' in episode) return hostShutdowns[episode.shutdown](drill);
  if ('rebootBeside' in episode) return rebootBeside(drill, episode.rebootBeside);
  if ('rebootDuring' in episode) {
    judge.expectIncremental(null);
    return rebootDuring(drill, () => operations[episode.rebootDuring](drill), episode.afterMs);
  }
  if ('rot' in episode) {
    judge.expectProtection(null);
    judge.expectIncremental(null);
    return rot(drill, episode.rot);
  }
  if ('lasting' in episode) {
    judge.expectProtection(null);
    return lastingFaults[episode.lasting](drill);
  }
  if ('step' in episode || 'operation' in episode) await drill.outlastDiskErrors();
  if ('step' in episode) {
    judge.expectProtection(episode.step.name);
    judge.expectIncremental(null);
    return killAtStep(drill, episode.step, episode.victim);
  }
  const planned = 'operation' in episode ? episode.operation : null;
  const script = 'operation' in episode ? operations[episode.operation] : mishaps[episode.mishap];
  judge.expectProtection(planned);
  judge.expectIncremental(planned);
  if (episode.deaths === 'none') return script(drill);
  const atMs = drill.nowMs + random.below(random.pick([20, 100, 400]));
  const due = (): boolean => drill.nowMs >= atMs && (episode.deaths === 'any' || drill.tolerated > 0);
  await drill.interrupt(async () => {
    await script(drill);
    await drill.until('protection does not return', due);
  }, due);
  await (episode.deaths === 'any' ? killAny(drill) : killTolerated(drill));
}

/** Errors: SeedFailure. */
export async function runDrill(plan: DrillPlan): Promise<DrillResult> {
  const drill = new Drill(plan.world);
  const { world, ledger, judge } = drill;
  try {
    world.log(JSON.stringify(plan));
    ledger.drawnShare = plan.drawnShare;
    // A SYN that is sent sooner costs a retransmission timeout.
    ledger.quiet = true;
    await drill.until('the VM does not boot', () => drill.tolerated > 0);
    await drill.recover();
    for (const episode of plan.episodes) {
      // So that it meets backups of either kind, or a switch.
      if (plan.world.backups === 'auto') await drill.pass(drill.random.below(300));
      // So that no fault of the episode before explains what happens.
      if ('evidence' in episode && episode !== plan.episodes[0]) {
        await drill.pass(limits.namedMs);
        await drill.recover();
      }
      world.log(`episode ${JSON.stringify(episode)}`);
      await play(drill, episode);
      await drill.recover();
    }
    return {
      ...world.sim.checkpointCounts(),
      activations: drill.checkers.passive.activations,
      repairs: drill.checkers.passive.repairs,
      adoptions: drill.checkers.adoptions,
      records: ledger.acknowledged.size,
      checkpoints: drill.checkers.copies,
      toleratedDeaths: drill.toleratedDeaths,
      boots: judge.boots,
      unflushedLost: world.unflushedLost,
      recoveredHistories: world.recoveredHistories,
      guardDecisions: Object.values(world.decisions).reduce((sum, count) => sum + count),
    };
  } catch (error) {
    for (const node of world.nodes) world.log(`${node.id} ${describe(node)}`);
    throw new SeedFailure(plan.world.seed, error, world.trace);
  } finally {
    world.close();
  }
}

/** A simulated cluster's configuration, and where the simulator shrinks the daemon's sizes and times. */
import type { NativePlaneOptions } from '../../src/adapters/addon/native.js';
import { firstDifference, type Terms } from '../../src/adapters/control/hello.js';
import { type ClusterConfig, defaultTiming, parseConfig } from '../../src/api/config/config.js';
import { defaultBackups, machineOptions } from '../../src/cli/new-cluster.js';
import type { Timing } from '../../src/consensus/safety.js';
import type { EngineSettings } from '../../src/daemon/setup/engine-settings.js';
import { termsOf } from '../../src/daemon/setup/terms.js';
import type { SimNode, WorldOptions } from './world.js';

const nodes = [1, 2, 3].map((n) => ({ name: `h${n}`, address: `10.0.0.${n}` }));

const servicePort = 6379;

/** README's deployment: two servers and a witness, as `falcon protect` sets them up. */
export const deployment = {
  members: 3,
  witness: true,
  durability: 'disk',
  release: 'compared',
  lan: 'learn',
  backups: defaultBackups(true, 'compared'),
  onPoweroff: 'stop',
  whenUnprotected: 'serve',
} as const;

/** In a tenth of the seeds, one or two members begin with the previous protocol. */
export function mixedReleases(seed: number): Pick<WorldOptions, 'outdated'> {
  const first = Math.floor(seed / 10) % 3;
  return seed % 10 === 7 ? { outdated: [first, ...(seed % 20 === 7 ? [(first + 1) % 3] : [])] } : {};
}

/** Whether a seed simulates `deployment`, whatever it would draw. */
export function isDeploymentSeed(seed: number): boolean {
  return seed % 3 === 0;
}

/** Applies the defaults that depend on the members. The default `auto` stays absent, to keep the product's policy. */
export function withDefaults(options: WorldOptions): WorldOptions {
  const backups = defaultBackups(options.witness, options.release);
  return options.backups !== undefined || backups === 'auto' ? options : { ...options, backups };
}

/** falcon.json of a simulated cluster. What the options leave open is as `falcon init` makes it. */
export function configOf(options: WorldOptions, clone: boolean): ClusterConfig {
  const {
    release,
    whenUnprotected,
    onPoweroff,
    lan = 'flood',
    backups = machineOptions.backups.fallback,
  } = options;
  return parseConfig({
    ...{ version: 1, cluster: 'sim-00000001', nodes, lan, firstBoot: clone ? 'clone' : 'each' },
    output: { release, whenUnprotected },
    vm: {
      ...{ kind: 'qemu', mac: '52:54:00:00:00:01', address: '10.9.0.1', port: servicePort },
      ...{
        backups,
        onPoweroff,
        connectionsMax: 1024,
        ...(options.routes === true && { moreAddresses: null }),
      },
    },
  });
}

/** Everything takes less time than where people wait for it. */
export const bootTimes = {
  ...{ firstBootWaitMs: 300, rebootWaitMs: 600, silentMemberWaitMs: 1200, quorumReadyWaitMs: 50 },
  ...{ fillWaitMs: 1500, againMinMs: 50, againMaxMs: 400 },
} as const;

/** The daemon's intervals are so many times the simulator's. */
export const timeScale = 5;

export function scaled({ readiness, adaptiveLease, lastSync }: EngineSettings): Partial<EngineSettings> {
  const shorter = <Times extends object>(times: Times): Times =>
    Object.fromEntries(
      Object.entries(times).map(([key, value]) => [key, key.endsWith('Ms') ? value / timeScale : value]),
    ) as Times;
  return {
    readiness: shorter(readiness),
    lastSync: shorter(lastSync),
    // The lease is not scaled. Every start waits for this ceiling, which is enough for the stalls of `limits`.
    adaptiveLease: { ...shorter(adaptiveLease), ceilingMs: 4 * defaultTiming.leaseMs },
    setRenewalEntries: 256,
  };
}

/** Restores what the simulator shrinks, where it decides how long something may take. */
export function productionPlane(shipped: NativePlaneOptions): Partial<NativePlaneOptions> {
  const { deciderStallNs, lanProbe, streamRingBytes, streamStuckNs } = shipped;
  return {
    ringBytes: 1 << 17,
    deciderStallNs,
    lanProbe: lanProbe!,
    ...(streamRingBytes !== undefined && { streamRingBytes, streamStuckNs: streamStuckNs! }),
  };
}

/** What the manual promises with default settings, in the simulator's time. */
export const limits = {
  hungPrimaryMs: 5000 / timeScale,
  hungVolumeMs: 15_000 / timeScale,
  namedMs: 10_000 / timeScale,
  /** For a verdict to settle after a failover. */
  verdictMs: 400,
  /** Not scaled, since the lease is not. */
  stallMs: 150,
} as const;

/** Each deadline of a session between members with disks. */
export const sessionWaitMs = 1500;

export const guard = {
  ...{ correctedMax: 3, correctedWindowMs: 400, graceMs: 50, forgetMs: 300 },
  ...{
    restarts: 1,
    restartWindowMs: 1000,
    silentMs: Infinity,
    muteMs: Infinity,
    provenMs: 300,
    logSlowMs: 150,
  },
} as const;

/** For a VM whose port is watched. */
export const watchfulGuard = { ...guard, silentMs: 400, muteMs: 100, provenMs: 450 } as const;

/** The ring is so small that most epochs arrive in pieces. */
export const crashRecord = { storeEveryMs: 60, intentTermMs: 40 } as const;

export const stream = { streamRingBytes: 8 << 10, streamStuckNs: 1e9, streamAnchorNs: 50e6 } as const;
/** Together less than any guest's memory with its devices. */
export const stagedPages = 48;
export const overshootPages = 16;
/** Active backups look costly and are tried again soon, so `auto` keeps switching. */
export const backupPolicy = {
  initial: 'active',
  trialWindows: 3,
  windowMs: 20,
  assumedMs: 1e-9,
  trialMinMs: 150,
  // Every record that the guest stores counts as a whole extent.
  trialWriteMiBPerMs: 10,
  trialFramesPerMs: 0,
  trialMaxMs: 300,
} as const;

export const otherTimes: readonly Timing[] = [
  defaultTiming,
  { heartbeatMs: 4, leaseMs: 20, driftMarginMs: 1, electionTimeoutMinMs: 30, electionTimeoutMaxMs: 60 },
  { heartbeatMs: 10, leaseMs: 90, driftMarginMs: 4, electionTimeoutMinMs: 120, electionTimeoutMaxMs: 240 },
];

type Member = Pick<SimNode, 'id' | 'timing' | 'durability' | 'engine'>;

const termsOfMember = ({ timing, durability, engine }: Member): Terms =>
  termsOf(
    parseConfig({ version: 1, cluster: 'sim-00000001', nodes, timing, durability }),
    engine?.safety.state,
  );

/** Whether two members may rely on each other; if not, both are told why. */
export function agree(left: Member, right: Member): boolean {
  const difference = firstDifference(termsOfMember(left), termsOfMember(right));
  if (difference === null) return true;
  left.engine?.onPeerRefused(right.id, 'SETTINGS_DIFFER', difference.field);
  right.engine?.onPeerRefused(left.id, 'SETTINGS_DIFFER', difference.field);
  return false;
}

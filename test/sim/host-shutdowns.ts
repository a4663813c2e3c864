/**
 * Hosts shut down in order, as the systemd unit has them do. A planned step never does worse than a crash: while the
 * verdict tolerates a failure, the boot and its connections stay. A VM that was shut down for its hosts boots again.
 */
import { DepartureDriver } from '../../src/engine/departure-driver.js';
import type { DepartureFacts } from '../../src/guest/departure.js';
import { assert } from '../../src/lib/assert.js';
import { bounds } from '../../src/lib/bounds.js';
import { crash, failStarts } from './daemon-faults.js';
import { detectionMs, type Drill } from './drill.js';
import * as engine from './engine.js';
import { canStrike, type GrayName, mend, suffer } from './gray-faults.js';
import { limits, sessionWaitMs } from './settings.js';
import type { SimNode } from './world.js';

const timeScale = 20;
const pollMs = bounds.departurePollMs / timeScale;
/** A guest's shutdown that outlasts an election. */
const slowShutdownMs = 900;

function ledFor({ world }: Drill, node: SimNode): DepartureFacts['led'] {
  const primary = world.nodes[node.engine?.primary ?? -1];
  if (primary === undefined || primary.paused) return null;
  const isCut = world.isCut(node.id, primary.id) || world.isCut(primary.id, node.id);
  const verdict = isCut ? null : engine.verdictOf(primary);
  return verdict && { primary: primary.id, verdict };
}

/** The unit of one host: it asks its daemon until that may stop, also if the daemon is replaced meanwhile. */
class Unit {
  readonly node: SimNode;
  private readonly drill: Drill;
  private driver: { readonly of: SimNode['engine']; readonly driver: DepartureDriver } | null = null;
  private askAtMs = 0;
  private state: 'asking' | 'stopping' | 'stopped' = 'asking';
  private seal = (): Promise<void> => Promise.resolve();

  constructor(drill: Drill, node: SimNode) {
    this.drill = drill;
    this.node = node;
    drill.world.log(`the host of ${node.id} shuts down`);
  }

  /** Returns whether the host is off. */
  step(): boolean {
    const { drill, node } = this;
    if (!node.alive) return this.state === 'stopped';
    if (drill.nowMs < this.askAtMs) return false;
    this.askAtMs = drill.nowMs + pollMs;
    if (this.state === 'asking') void this.ask();
    if (this.state !== 'stopped') return false;
    drill.fault();
    drill.world.kill(node, false);
    void this.seal();
    return true;
  }

  private async ask(): Promise<void> {
    const { drill, node } = this;
    if (this.driver?.of !== node.engine) this.driver = { of: node.engine, driver: this.newDriver() };
    if (!(await this.driver.driver.ask('shutdown')).ready || this.state !== 'asking') return;
    this.state = 'stopping';
    this.seal = await engine.leave(node, true);
    this.askAtMs = drill.nowMs + bounds.farewellMs;
    this.state = 'stopped';
  }

  private newDriver(): DepartureDriver {
    const { drill, node } = this;
    const { world } = drill;
    return new DepartureDriver(node.engine!, {
      ...{ timeScale, hasPower: true, clock: { now: () => world.localNs(node) / 1e6 } },
      log: (_level, text) => world.log(`${node.id} ${text}`),
      led: () => Promise.resolve(ledFor(drill, node)),
    });
  }
}

/** `meanwhile` runs after each step. */
async function shutDown(
  drill: Drill,
  nodes: readonly SimNode[],
  meanwhile = (): void => undefined,
): Promise<void> {
  drill.judge.expectProtection(null);
  drill.judge.expectIncremental(null);
  const units = nodes.map((node) => new Unit(drill, node));
  // The last sync of the disks waits for one hung backup after the other, and its deadline is not scaled.
  const hung = drill.alive.filter(({ faults }) => faults.hypervisorHangs).length;
  const limitMs = (2 * bounds.departureGraceMs + bounds.guestShutdownMs) / timeScale + hung * sessionWaitMs;
  const areOff = (): boolean => (meanwhile(), units.map((unit) => unit.step()).every(Boolean));
  assert(await drill.pass(limitMs, areOff), `a host does not shut down within ${limitMs} ms`);
}

async function boot(drill: Drill, node: SimNode): Promise<void> {
  await drill.pass(drill.random.below(300));
  if (drill.random.chance(0.3)) await failStarts(drill, node);
  drill.start(node);
}

function someHost(drill: Drill, primary: SimNode, among = drill.alive): SimNode {
  return drill.random.chance(0.7) ? primary : drill.random.pick(among);
}

async function rebootTolerated(drill: Drill, node: SimNode): Promise<void> {
  await shutDown(drill, [node]);
  await drill.served(
    'a planned step is no worse than a crash: a host has shut down, and clients are not served',
  );
  await boot(drill, node);
}

async function oneReboots(drill: Drill): Promise<void> {
  await rebootTolerated(drill, someHost(drill, await drill.primary()));
}

async function rollingReboot(drill: Drill): Promise<void> {
  for (const node of drill.alive) {
    await rebootTolerated(drill, node);
    await drill.recover();
  }
}

/** The backups have had a slow fsync, for which an operator's transfer to them is refused. */
async function rebootBesideNotedFault(drill: Drill): Promise<void> {
  const primary = await drill.primary();
  const fault = { source: 'log disk', scope: 'host', severity: 'recoverable', detail: 'slow' } as const;
  const note = (): void => {
    for (const node of drill.backups.filter((one) => one !== primary))
      node.engine?.vm.guard.observe(drill.world.localNs(node) / 1e6, fault);
  };
  await drill.pass(detectionMs, () => (note(), false));
  await shutDown(drill, [primary], note);
  await drill.served(
    'a planned step is no worse than a crash: a host has shut down, and clients are not served',
  );
  await boot(drill, primary);
}

/** The guest's power button is pressed for lack of a majority, which returns before the guest is off. */
async function rebootWhileLinksAreCut(drill: Drill): Promise<void> {
  const primary = await drill.primary();
  const { alive } = drill;
  primary.guest!.shutdownMs = 3 * slowShutdownMs;
  drill.fault();
  for (const node of alive) drill.isolate(node, true);
  let isCut = true;
  await shutDown(drill, [primary], () => {
    if (!isCut || primary.guest?.isShuttingDown !== true) return;
    isCut = false;
    for (const node of alive) drill.isolate(node, false);
  });
  assert(!isCut, 'the power button is pressed');
  await drill.served(
    'a planned step is no worse than a crash: a host has shut down, and clients are not served',
  );
  await boot(drill, primary);
}

/** The guest ignores the power button, and no command is left to withdraw the order. */
async function rebootAfterKilledDown(drill: Drill): Promise<void> {
  const primary = await drill.primary();
  primary.guest!.shutdownMs = Infinity;
  void engine.power(primary, 'down', bounds.neverMs);
  await drill.pass(limits.verdictMs);
  await rebootTolerated(drill, primary);
}

type Overlap = 'nothing' | 'election' | 'no majority' | 'daemon crash' | 'backup returns' | 'up';

/** No other server is left, so the guest is shut down. The overlap begins when its power button is pressed. */
async function lastServerReboots(drill: Drill, overlap: Overlap): Promise<void> {
  const { world, judge } = drill;
  const primary = await drill.primary();
  const { backups } = drill;
  const others = drill.alive.filter((node) => node !== primary);
  drill.fault();
  // The voters stay, so that there is a majority.
  for (const node of backups) node.guest?.endByItself();
  for (const node of backups) world.setFaults(node, { hypervisorHangs: true });
  await drill.pass(limits.verdictMs);
  judge.allowBoot();
  primary.guest!.shutdownMs = slowShutdownMs;
  const isolate = (cut: boolean): void => drill.isolate(primary, cut);
  const [begin, end]: (() => void)[] = {
    nothing: [],
    election: [() => isolate(true), () => isolate(false)],
    'no majority': [() => undefined, () => isolate(false)],
    'daemon crash': [() => (crash(drill, [primary]), drill.start(primary))],
    'backup returns': [() => mend(drill, others)],
    up: [() => void primary.engine!.vm.admin.setPower('running', 0)],
  }[overlap];
  if (overlap === 'no majority') isolate(true);
  let pressedAtMs = Infinity;
  let hasEnded = false;
  await shutDown(drill, [primary], () => {
    if (pressedAtMs === Infinity && primary.guest?.isShuttingDown === true) {
      pressedAtMs = drill.nowMs;
      begin?.();
    }
    if (hasEnded || drill.nowMs < pressedAtMs + slowShutdownMs / 3) return;
    hasEnded = true;
    end?.();
  });
  primary.guest?.end();
  mend(drill);
  await finishShutdownElsewhere(drill, primary);
  await boot(drill, primary);
  await drill.served('a VM that was shut down for its host stays off');
}

/** A simulated checkpoint lacks the press of the button, so a guest that has taken over is powered off here. */
async function finishShutdownElsewhere(drill: Drill, { lastBootOp }: SimNode): Promise<void> {
  const powersOff = (): boolean => {
    const { server } = drill.judge;
    return server?.bootOp === lastBootOp && server.guest?.halt('poweroff') === true;
  };
  if (await drill.pass(limits.verdictMs, powersOff)) drill.judge.requireBoot();
}

async function allShutDown(drill: Drill): Promise<void> {
  drill.judge.allowBoot();
  await shutDown(drill, drill.alive);
  while (drill.alive.length < drill.world.seated.length)
    await boot(drill, drill.random.pick(drill.world.seated.filter(({ alive }) => !alive)));
  await drill.served('a VM that was shut down for its hosts stays off');
}

export const hostShutdowns = {
  'a host reboots': oneReboots,
  'all hosts reboot in turn': rollingReboot,
  'the primary reboots beside a noted fault': rebootBesideNotedFault,
  'the primary reboots while all links are cut': rebootWhileLinksAreCut,
  'the last server reboots': (drill) => lastServerReboots(drill, 'nothing'),
  'the last server reboots during an election': (drill) => lastServerReboots(drill, 'election'),
  'the last server reboots without a majority': (drill) => lastServerReboots(drill, 'no majority'),
  'the last server reboots, and its daemon crashes': (drill) => lastServerReboots(drill, 'daemon crash'),
  'the last server reboots as a backup returns': (drill) => lastServerReboots(drill, 'backup returns'),
  'the last server reboots as an operator runs up': (drill) => lastServerReboots(drill, 'up'),
  'all hosts shut down': allShutDown,
  'the primary reboots after a down was killed': rebootAfterKilledDown,
} as const satisfies Record<string, (drill: Drill) => Promise<void>>;

export type HostShutdown = keyof typeof hostShutdowns;
export const hostShutdownNames = Object.keys(hostShutdowns) as HostShutdown[];

/** A host shuts down so long after the start of `script`, once the verdict tolerates that. */
export async function rebootDuring(
  drill: Drill,
  script: () => Promise<void>,
  afterMs: number,
): Promise<void> {
  const atMs = drill.nowMs + afterMs;
  const isDue = (): boolean => drill.nowMs >= atMs && drill.tolerated > 0;
  await drill.interrupt(async () => {
    await script();
    await drill.until('protection does not return', isDue);
  }, isDue);
  await rebootTolerated(drill, someHost(drill, drill.judge.server!));
}

/** A healthy host shuts down while another has a gray fault. The verdict says whether the boot must stay. */
export async function rebootBeside(drill: Drill, name: GrayName): Promise<void> {
  const faulty = drill.random.pick(canStrike(name, 'witness') ? drill.alive : drill.hosts);
  drill.judge.expectIncremental(null);
  await suffer(drill, name, faulty);
  await drill.pass(limits.verdictMs);
  const healthy = drill.alive.filter((node) => node !== faulty);
  const node = someHost(drill, await drill.primary(), healthy);
  if (drill.tolerated === 0) drill.judge.allowBoot();
  await shutDown(drill, [node]);
  mend(drill);
  await boot(drill, node);
}

/** Faults to plant in src/guest, each with the drill that exposes it and the checker that must catch it. */
import type { Episode } from './drill-run.js';
import type { WorldOptions } from './world.js';

export interface CoreFault {
  readonly name: string;
  /** In src/guest, without its extension. */
  readonly module: string;
  /** An expression that occurs once in the module, and the one that takes its place. */
  readonly right: string;
  readonly wrong: string;
  /** For a rule that two checks enforce. */
  readonly also?: Pick<CoreFault, 'module' | 'right' | 'wrong'>;
  readonly episode: Episode;
  /** Absent: three hosts with active backups. */
  readonly world?: Partial<WorldOptions>;
  readonly finds: RegExp;
}

const rollback = /no rollback: \d serves without \d+ of \d+ acknowledged records/;
const outage = /lossless failover: \d tolerated hosts died, and clients are not served/;

const passive = { backups: 'passive' } as const;

export const coreFaults: readonly CoreFault[] = [
  {
    name: 'a guest outside the in-sync set is eligible',
    module: 'rank',
    right: "set === 'in' && !conditions.includes('stale')",
    wrong: 'true',
    episode: { mishap: 'in-sync set crashes', deaths: 'none' },
    finds: rollback,
  },
  {
    name: 'a stale guest is preferred to a boot from the newest disk',
    module: 'rank',
    right: "rank === 'last-resort'",
    wrong: "rank === 'stale'",
    episode: { mishap: 'in-sync set crashes', deaths: 'none' },
    finds: rollback,
  },
  {
    name: 'a cold boot does not wait for the disk that served last',
    module: 'disk-origin',
    right: 'waitFor([last.server])',
    wrong: '{ member: self, awaited: [], chosen: true }',
    episode: { mishap: 'only disk stays away', deaths: 'none' },
    finds: rollback,
  },
  {
    name: 'a restored directory is not noticed',
    module: 'disk-origin',
    right: 'server === self && !chosen && forgotten',
    wrong: 'false',
    episode: { mishap: 'older directory', deaths: 'none' },
    finds: rollback,
  },
  {
    name: 'an outdated image is booted',
    module: 'disk-origin',
    right: 'hosts.length === 1',
    wrong: 'true',
    episode: { mishap: 'foreign image', deaths: 'none' },
    finds: rollback,
  },
  {
    name: "the primary's reset is taken for a crash",
    module: 'succession',
    right: "own.as === 'primary'",
    wrong: 'false',
    episode: { mishap: 'reset', deaths: 'none' },
    finds: /a reset is a reboot/,
  },
  {
    name: 'the verdict counts a backup that is still syncing',
    module: 'protection',
    right: "node !== self && standing === 'in-sync'",
    wrong: "node !== self && standing !== 'unreachable'",
    episode: { mishap: 'backups crash', deaths: 'none' },
    finds: /lossless failover: the VM was booted on \d, and lost its connections/,
  },
  {
    name: 'the verdict counts the votes of dead hosts',
    module: 'protection',
    right: 'all.filter(({ votes }) => votes).length',
    wrong: 'all.length',
    episode: { mishap: 'deaths in a row', deaths: 'none' },
    finds: outage,
  },
  {
    name: 'output does not wait for a slow backup',
    module: 'plan',
    right: 'backups.filter(({ availability }) => kinds.includes(availability))',
    wrong: '[]',
    episode: { operation: 'slow backups', deaths: 'none' },
    finds: /only a failure costs protection/,
  },
  {
    name: 'a new primary keeps the disk note of the old one',
    module: 'disk-record',
    right: 'servedView === view && server === this.options.self',
    wrong: 'servedView > 0',
    episode: { mishap: 'deaths in a row', deaths: 'none' },
    finds: /its disk note names another member/,
  },
  {
    name: 'a resync skips changed extents',
    module: 'generations',
    right: 'this.stamps.runsAfter(generation)',
    wrong: '[]',
    episode: { operation: 'restart', deaths: 'none' },
    finds: /has a different disk/,
  },
  {
    name: 'the common generation is the newer of the two',
    module: 'generations',
    right: 'Math.min(last, other[2])',
    wrong: 'Math.max(last, other[2])',
    episode: { operation: 'restart', deaths: 'none' },
    finds: /has a different disk/,
  },
  {
    name: "a target does not adopt its source's lineage",
    module: 'generations',
    right: 'this.clamp(since)',
    wrong: 'this.clamp(since), (lineage = [])',
    episode: { operation: 'restart', deaths: 'none' },
    finds: /a resync costs what changed/,
  },
  {
    name: 'a power-off lapses with its view',
    module: 'record',
    right: "power.desired === 'down'",
    wrong: 'true',
    episode: { mishap: 'poweroff', deaths: 'none' },
    finds: /runs again without an operator/,
  },
  {
    name: 'a primary that is not ready keeps its place',
    module: 'compare',
    right: 'impairmentOf(member) === least',
    wrong: 'true',
    episode: { gray: 'LAN link does not transmit', victim: 'primary' },
    finds: /fault isolation: .* the primary is not replaced/,
  },
  {
    name: "the verdict ignores a member's faults",
    module: 'protection',
    right: 'causeOf(member.report?.faults ?? [])',
    wrong: 'undefined',
    episode: { gray: 'LAN link is down', victim: 'backup' },
    finds: /automatic recovery: .* the verdict does not name it/,
  },
  {
    name: 'only the disk that served last may boot',
    module: 'bootable-set',
    right: 'entry?.bootable === true',
    wrong: 'false',
    episode: { mishap: 'host is lost after a clean stop', deaths: 'none' },
    finds: /automatic recovery/,
  },
  {
    name: 'a failed test of the checkpoint is no fault',
    module: 'readiness',
    right: 'this.ports.checkpoints.hasFailed',
    wrong: 'false',
    episode: { evidence: 'a backup cannot load' },
    world: passive,
    finds: /P17: .* cannot load its checkpoint, and counts/,
  },
  {
    name: 'a change of the devices waits for the next test',
    module: 'readiness',
    right: 'this.checkpoint.repeat()',
    wrong: 'undefined',
    episode: { evidence: 'the guest loses a device' },
    world: passive,
    finds: /P17: no backup can load the checkpoint, and the VM counts as protected/,
  },
  {
    name: 'a lagging voter counts',
    module: 'backups',
    right: 'this.ports.voters.lagsOf(facts)',
    wrong: 'new Map()',
    episode: { evidence: 'a voter lags' },
    world: { ...passive, witness: true },
    finds: /P17: .* lags, and counts as a voter/,
  },
  {
    name: 'a voter counts again as soon as it has caught up',
    module: 'vote-lag',
    right: 'op > last.op',
    wrong: 'true',
    episode: { evidence: 'a voter lags' },
    world: { ...passive, witness: true },
    finds: /P17: .* lags, and counts as a voter/,
  },
  {
    name: 'an overdue checkpoint is no fault',
    module: 'readiness',
    right: 'this.pendingCheckpoint.ms >= this.options.checkpointMs',
    wrong: 'false',
    episode: { evidence: 'checkpoints hang' },
    world: passive,
    finds: /P17: checkpoints hang, and the primary is not replaced/,
  },
  {
    name: 'a VM whose output waits counts as serving',
    module: 'protection',
    right: 'outputBlocked === true',
    wrong: 'false',
    episode: { evidence: 'checkpoints hang' },
    world: passive,
    finds: /P17: no client is answered, and the VM counts as serving/,
  },
  {
    name: 'a VM without a LAN counts as serving',
    module: 'protection',
    right: 'disconnected === true',
    wrong: 'false',
    episode: { evidence: 'no host reaches the LAN' },
    world: passive,
    finds: /P17: no client is answered, and the VM counts as serving/,
  },
  {
    name: 'a successor is judged by its probes from before the fault',
    module: 'compare',
    right: 'recheckedFor === null || recheckedFor === faultAt',
    wrong: 'true',
    episode: { evidence: 'all volumes fill at once' },
    world: passive,
    finds: /P17: .* on all hosts, and leadership has moved/,
  },
  {
    name: "a successor's slow storage is ignored",
    module: 'host-rules',
    right: 'bounds.fsyncsPerEntry * member.fsyncMs < slowMs',
    wrong: 'true',
    episode: { evidence: 'all storage is slow' },
    world: passive,
    finds: /P17: .* on all hosts, and leadership has moved/,
  },
  {
    name: 'a guest is adopted although another has served since',
    module: 'guest/core',
    right: 'view <= this.marked.view',
    wrong: 'true',
    also: { module: 'rank', right: "set === 'out' ? unproven : 'last-resort'", wrong: "'last-resort'" },
    episode: { daemons: 'only a stale guest outlives its daemon' },
    world: { ...passive, witness: true },
    finds: /no rollback|a copy counted before it was one/,
  },
  {
    name: 'a guest serves without its mark',
    module: 'guest/core',
    right: "runs || (state.phase === 'adopted' && state.attached)",
    wrong: 'false',
    episode: { daemons: 'all daemons crash' },
    world: passive,
    finds: /lossless failover: the VM was booted/,
  },
];

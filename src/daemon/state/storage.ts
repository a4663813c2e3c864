/** The first steps of a daemon's start: it reads what the node has stored, and recovers its log. */
import { closeSync, mkdirSync } from 'node:fs';

import type { Logger } from 'pino';

import { realFileSystem } from '../../adapters/file-system.js';
import { type HardStateFile, openHardState } from '../../adapters/hard-state.js';
import {
  loadNative,
  type NativeRecovered,
  type NativeReplica,
  openReplica,
} from '../../adapters/addon/native.js';
import { type Cluster, nodePaths } from '../../api/directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { cdromsOf } from '../../api/config/cdroms.js';
import { membershipOf, withMembership } from '../../api/config/membership.js';
import { safetyAtStart, safetyOf, type SafetyState } from '../../consensus/safety.js';
import type { HardState, NodeId } from '../../consensus/types.js';
import { mediaAtStart } from '../../guest/media.js';
import type { ClusterRecord } from '../../guest/record.js';
import { ForcedLog } from '../../state/forced-log.js';
import { migrateNode } from '../../state/migrations.js';
import { RecordFile, withRecord } from './cluster-record.js';
import { logIdentity } from './log-identity.js';
import { withCurrentMembers } from './members.js';
import type { Inherited } from '../setup/guest.js';
import { nativeOptions, realtime } from '../setup/native-options.js';
import { enterRealtime } from '../setup/realtime.js';
import { Memory } from './remembered.js';
import { RunningConfig } from './running-config.js';

export interface Stored {
  readonly node: NodeConfig;
  readonly paths: ReturnType<typeof nodePaths>;
  /** As of the start, with the members that the node remembers. */
  readonly config: ClusterConfig;
  readonly running: RunningConfig;
  readonly cluster: Cluster;
  readonly memory: Memory;
  readonly safety: SafetyState;
  readonly recordFile: RecordFile;
  readonly record: ClusterRecord;
}

export interface RecoveredLog {
  readonly replica: NativeReplica;
  readonly recovered: NativeRecovered;
  readonly store: HardStateFile;
  readonly hardState: HardState;
  readonly forced: ForcedLog;
}

export function readStorage(given: Cluster, node: NodeConfig): Stored {
  const paths = nodePaths(given.directory, node.name);
  migrateNode(paths.directory);
  mkdirSync(paths.wal, { recursive: true, mode: 0o700 });
  const config = withMembership(given.config, Memory.membership(paths.directory));
  const membership = membershipOf(config);
  const memory = Memory.open(
    paths.directory,
    membership.members.map(({ name }) => name),
    membership,
  );
  const safety = safetyAtStart(safetyOf(config), memory.safety(config.durability));
  const recordFile = new RecordFile(paths.directory);
  const kept = recordFile.read();
  const record = { ...kept, ...(kept.media && { media: mediaAtStart(kept.media, cdromsOf(config)) }) };
  const running = new RunningConfig(given.directory, withRecord(config, record));
  const cluster = withCurrentMembers({ ...given, config }, running);
  return { node, paths, config, running, cluster, memory, safety, recordFile, record };
}

export function recoverLog(stored: Stored, self: NodeId, inherited: Inherited, logger: Logger): RecoveredLog {
  const { node, paths, config, cluster, safety } = stored;
  const store = openHardState(realFileSystem, paths.directory, { cluster: config.cluster, node: node.name });
  const native = loadNative();
  native.handleMemoryErrors();
  if (realtime(config)) enterRealtime((text) => logger.warn(text));
  const { flowRecord, orphan, silent } = inherited;
  const openTaps = orphan?.taps ?? [];
  const options = nativeOptions(cluster, node, { self, promisedView: store.state.view, safety });
  const replica = openReplica(native, {
    ...options,
    flowRecord,
    openTaps,
    ...(silent && { vm: false, taps: [] }),
  });
  for (const fd of openTaps) closeSync(fd);
  const recovered = replica.recovered();
  logger.info({ ...recovered, table: undefined, setEntries: undefined }, 'log recovered');
  const identity = logIdentity(paths.directory, paths.wal, store.state.view > 0);
  if (!identity.same)
    logger.error('LOG_DAMAGED: the log is not the one this node wrote; rejoins by fetching from peers');
  const forced = new ForcedLog(paths.wal, () => config.durability === 'disk' || store.state.view === 0);
  const lostEntries = !identity.same || recovered.damaged || !forced.whole;
  if (recovered.damaged)
    logger.error({ detail: recovered.damageDetail }, 'LOG_DAMAGED: rejoins by fetching from peers');
  const hardState = { ...store.state, recovering: store.state.recovering || lostEntries };
  if (hardState.recovering !== store.state.recovering) store.writeAtStart(hardState);
  identity.settle();
  forced.force();
  return { replica, recovered, store, hardState, forced };
}

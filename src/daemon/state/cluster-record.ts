/** Stores the cluster record (src/guest/record.ts), and brings this host's configuration in line with it. */
import type { BootstrapMember } from '../../adapters/control/bootstrap.js';
import { replacedConfig } from '../../api/directory/cluster.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { nodesById } from '../../api/config/membership.js';
import { withDiskSizes } from '../../api/directory/disk-layout.js';
import { storedRecord } from '../../api/directory/stored-record.js';
import type { ClusterRecord } from '../../guest/record.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import type { ChangeOutcome } from '../../engine/members/shared-record.js';
import { writeStateAsync } from '../../state/node-files.js';
import type { RunningConfig } from './running-config.js';

export interface RecordFilePorts {
  readonly running: RunningConfig;
  /** Shuts the member's earlier host out, for good. Called again for hosts that are known. */
  replaced(member: BootstrapMember): Promise<void>;
  warn(text: string): void;
}

export class RecordFile {
  private readonly directory: string;

  constructor(directory: string) {
    this.directory = directory;
  }

  /** Errors: CONFIG_UNREADABLE. */
  read(): ClusterRecord {
    return storedRecord(this.directory);
  }

  /** Errors: those of the file system. */
  async keep(record: ClusterRecord, ports: RecordFilePorts): Promise<void> {
    const { running } = ports;
    for (const { node: index, incarnation, address, port } of record.hosts) {
      const name = nodesById(running.current)[index]?.name;
      if (name !== undefined) await ports.replaced({ index, name, incarnation, address, port });
    }
    await writeStateAsync(this.directory, 'record', record);
    try {
      if (withRecord(running.current, record) !== running.current)
        await running.change((config) => withRecord(config, record));
    } catch (error) {
      ports.warn(`falcon.json is not updated, and the cluster record overrides it: ${messageOf(error)}`);
    }
  }
}

/** Returns `config` itself if it has all of the record. Errors: CONFIG_INVALID. */
export function withRecord(
  config: ClusterConfig,
  { hosts, disks }: Pick<ClusterRecord, 'hosts' | 'disks'>,
): ClusterConfig {
  let next = config;
  for (const host of hosts) {
    const node = nodesById(next)[host.node];
    if (node !== undefined && node.incarnation < host.incarnation)
      next = replacedConfig(next, node.name, host);
  }
  return withDiskSizes(next, disks);
}

/** Errors: `refusal`, LEADERSHIP_LOST. */
export function demandDone(outcome: ChangeOutcome, refusal: 'MEMBER_REFUSED' | 'CHANGE_REFUSED'): void {
  const again = 'the change may still take effect; run the command again';
  if (outcome === 'busy') throw new FalconError(refusal, 'another change is under way');
  if (outcome === 'deposed') throw new FalconError('LEADERSHIP_LOST', again);
  if (outcome === 'timeout') throw new FalconError(refusal, `no majority has confirmed it; ${again}`);
}

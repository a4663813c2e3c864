/**
 * Every file in a node's directory. They are not merged, because their writers and the order of their fsyncs differ.
 * `falcon destroy` removes only what is listed here.
 */
import { join } from 'node:path';

import * as z from 'zod';

import { uefiVariablesName } from '../lib/disks.js';
import { readRecord, replaceFile, replaceFileAsync } from '../lib/forced-file.js';
import { crashRecordSchema, identitySchema, noteSchema, pulseSchema, updateSchema } from './disk-schemas.js';
import { guardOf } from './fields.js';
import { handoverSchema } from './handover-schema.js';
import { rememberedSchema, standbySchema } from './member-schemas.js';
import { recordSchema } from './record-schema.js';
import { stateSchema as scrubSchema } from './scrub-state.js';

interface NodeFile {
  readonly name: string;
  /** `command`: one that runs on the node's host. Where it writes the daemon's files, the daemon is stopped. */
  readonly writer: 'daemon' | 'command' | 'both' | 'qemu';
  /**
   * - `replace`: a new file is fsynced and renamed, and then the directory is fsynced.
   * - `in-place`: sectors are overwritten and fsynced, so a full file system does not prevent it.
   * - `own`: its module has the rule.
   * - `never`: a power cut may lose it.
   */
  readonly fsync: 'replace' | 'in-place' | 'own' | 'never';
  readonly schema?: z.ZodType;
}

const texts = z.array(z.string()).readonly();

const nodeFiles = {
  wal: { name: 'wal', writer: 'daemon', fsync: 'own' },
  hardState: { name: 'hard-state', writer: 'daemon', fsync: 'in-place' },
  logMark: { name: 'log-mark', writer: 'daemon', fsync: 'own' },
  remembered: { name: 'remembered.json', writer: 'daemon', fsync: 'replace', schema: rememberedSchema },
  record: { name: 'cluster-record.json', writer: 'both', fsync: 'replace', schema: recordSchema },
  reshaped: { name: 'reshaped', writer: 'daemon', fsync: 'replace' },
  checkedPaths: { name: 'checked-paths.json', writer: 'daemon', fsync: 'replace', schema: texts },
  backupTargets: { name: 'backup-targets.json', writer: 'both', fsync: 'replace', schema: texts },
  standby: { name: 'standby.json', writer: 'command', fsync: 'replace', schema: standbySchema },
  handover: { name: 'handover.json', writer: 'command', fsync: 'replace', schema: handoverSchema },
  permit: { name: 'permitted-boot', writer: 'command', fsync: 'own' },

  disks: { name: 'disks', writer: 'qemu', fsync: 'own' },
  uefi: { name: uefiVariablesName, writer: 'qemu', fsync: 'own' },
  diskNote: { name: 'disks.json', writer: 'both', fsync: 'in-place', schema: noteSchema },
  diskPulse: { name: 'disk-pulse', writer: 'daemon', fsync: 'in-place', schema: pulseSchema },
  diskIdentity: { name: 'disk-identity.json', writer: 'both', fsync: 'replace', schema: identitySchema },
  /** In msgpack. */
  diskHistory: { name: 'disk-history', writer: 'daemon', fsync: 'replace', schema: crashRecordSchema },
  diskUpdate: { name: 'disk-update.json', writer: 'command', fsync: 'replace', schema: updateSchema },
  scrub: { name: 'scrub.json', writer: 'daemon', fsync: 'replace', schema: scrubSchema },

  backupUndo: { name: 'backup-undo', writer: 'command', fsync: 'never' },
  backupHistory: { name: 'backup-history.json', writer: 'daemon', fsync: 'never' },
  lan: { name: 'lan.json', writer: 'daemon', fsync: 'never' },
  events: { name: 'events.jsonl', writer: 'daemon', fsync: 'never' },
  fleetEvents: { name: 'fleet-events', writer: 'daemon', fsync: 'never' },
  log: { name: 'falcond.log', writer: 'daemon', fsync: 'never' },
  qemuLog: { name: 'qemu.log', writer: 'daemon', fsync: 'never' },
  consoleLog: { name: 'console.log', writer: 'daemon', fsync: 'never' },

  lock: { name: 'lock', writer: 'both', fsync: 'never' },
  backupLock: { name: 'backup.lock', writer: 'command', fsync: 'never' },
  pidFile: { name: 'falcond.pid', writer: 'daemon', fsync: 'never' },
  adminSocket: { name: 'admin.sock', writer: 'daemon', fsync: 'never' },
  vmSocket: { name: 'vm.sock', writer: 'daemon', fsync: 'never' },
  consoleSocket: { name: 'tty.sock', writer: 'daemon', fsync: 'never' },
  qmpSocket: { name: 'qmp.sock', writer: 'qemu', fsync: 'never' },
  orphanSocket: { name: 'qemu.sock', writer: 'qemu', fsync: 'never' },
  vncSocket: { name: 'vnc.sock', writer: 'qemu', fsync: 'never' },
  incomingSocket: { name: 'in.sock', writer: 'qemu', fsync: 'never' },
} as const satisfies Record<string, NodeFile>;

/** Files with generated names, and those that only earlier releases have made. */
const others = [
  'core\\.unused|core-\\d{8}T\\d{6}|\\.falcon-[\\w-]+|(hard-state|fleet-events)[\\w.-]+',
  'clean-stop|disk-update\\.lock|ready\\.sock|qemu\\.pid',
];

const names = [...Object.values(nodeFiles).map((file) => RegExp.escape(file.name)), ...others];
const namePattern = new RegExp(`^(${names.join('|')})(\\.\\d+|\\.new(-\\d+)?)?$`);

type Files = typeof nodeFiles;
type Having<Fields> = { [Key in keyof Files]: Files[Key] extends Fields ? Key : never }[keyof Files];
type JsonFile = Exclude<Having<{ schema: unknown }>, 'diskHistory'>;
type ReplacedFile = JsonFile & Having<{ fsync: 'replace' }>;
type Content<Key extends JsonFile> = z.infer<Files[Key]['schema']>;

export function nodeFile(directory: string, key: keyof Files): string {
  return join(directory, nodeFiles[key].name);
}

/** null: there is no such file. Errors: CONFIG_UNREADABLE. */
export function readState<Key extends JsonFile>(directory: string, key: Key): Content<Key> | null {
  return readRecord(nodeFile(directory, key), guardOf<Content<Key>>(nodeFiles[key].schema));
}

/** Errors: those of the file system. */
export function writeState<Key extends ReplacedFile>(directory: string, key: Key, value: Content<Key>): void {
  replaceFile(nodeFile(directory, key), `${JSON.stringify(value)}\n`);
}

/** As `writeState`, off the event loop. One write of a file at a time. */
export function writeStateAsync<Key extends ReplacedFile>(
  directory: string,
  key: Key,
  value: Content<Key>,
): Promise<void> {
  return replaceFileAsync(nodeFile(directory, key), `${JSON.stringify(value)}\n`);
}

/** Whether any release makes a file of that name, also if it is rotated, or not yet renamed into place. */
export function isNodeFile(name: string): boolean {
  return namePattern.test(name);
}

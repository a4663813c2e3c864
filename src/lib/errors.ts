/**
 * Every error that Falcon reports, in one table.
 *
 * A code is what the command line, the logs, the admin interface and the native code have in common; the
 * wording lives here and nowhere else. What went wrong in particular (a path, a peer, errno's text) is the
 * `detail` that comes with the code.
 */
import { oneLine } from './one-line.js';

export type Severity =
  /** Something is wrong, and the work continues. */
  | 'warning'
  /** What was asked for was not done. */
  | 'error'
  /** The replica stops: a silent replica is safe. */
  | 'fatal';

export const exitCodes = {
  ok: 0,
  failure: 1,
  usage: 2,
  configuration: 3,
  unreachable: 4,
  alreadyRunning: 5,
  notInitialised: 6,
  timeout: 7,
  refused: 8,
  storage: 9,
  interrupted: 130,
} as const;

/** The exit codes as `--help` and the manual list them. */
export const exitCodeTable: readonly (readonly [code: number, meaning: string])[] = [
  [exitCodes.ok, 'done'],
  [exitCodes.failure, 'failed'],
  [exitCodes.usage, 'wrong usage'],
  [exitCodes.configuration, 'wrong configuration or secret'],
  [exitCodes.unreachable, 'a daemon does not answer'],
  [exitCodes.alreadyRunning, 'already running, or the cluster exists already'],
  [exitCodes.notInitialised, 'the directory holds no cluster'],
  [exitCodes.timeout, 'not done in time'],
  [exitCodes.refused, 'refused by the daemon'],
  [exitCodes.storage, 'log or vote file lost, damaged or not writable'],
  [exitCodes.interrupted, 'interrupted'],
];

interface ErrorRow {
  readonly severity: Severity;
  readonly exit: number;
  readonly text: string;
}

const x = exitCodes;

export const errorTable = {
  // the command line and the configuration
  USAGE: { severity: 'error', exit: x.usage, text: 'wrong usage' },
  CONFIG_INVALID: { severity: 'error', exit: x.configuration, text: 'the configuration is not valid' },
  CONFIG_UNREADABLE: { severity: 'error', exit: x.configuration, text: 'the configuration cannot be read' },
  SECRET_MODE: { severity: 'error', exit: x.configuration, text: 'the secret must be a file of mode 0600' },
  SECRET_WRONG: { severity: 'error', exit: x.configuration, text: 'the cluster secret is missing or wrong' },
  NOT_PRIVATE: {
    severity: 'error',
    exit: x.configuration,
    text: 'another user could change this directory',
  },
  CLUSTER_EXISTS: {
    severity: 'error',
    exit: x.alreadyRunning,
    text: 'the directory already holds a cluster',
  },
  NOT_INITIALISED: { severity: 'error', exit: x.notInitialised, text: 'the directory holds no cluster' },
  ALREADY_RUNNING: { severity: 'error', exit: x.alreadyRunning, text: 'already running' },
  LOCK_UNUSABLE: { severity: 'error', exit: x.failure, text: 'a lock cannot be taken' },
  VM_LOCKED: { severity: 'error', exit: x.refused, text: 'another command is changing the VM' },
  LOCK_LOST: { severity: 'error', exit: x.failure, text: "the command has lost the VM's lock" },
  CLUSTER_ELSEWHERE: {
    severity: 'error',
    exit: x.alreadyRunning,
    text: 'the cluster runs from another directory',
  },
  ADDRESS_TAKEN: {
    severity: 'error',
    exit: x.refused,
    text: 'something else on the network has the address of the VM',
  },
  START_FAILED: { severity: 'error', exit: x.failure, text: 'the cluster did not start' },
  START_REFUSED: {
    severity: 'error',
    exit: x.refused,
    text: 'the manager of its fleet starts this VM, which may run elsewhere by now',
  },
  NOT_STARTED: { severity: 'error', exit: x.failure, text: 'the VM does not run on this host' },
  STOP_FAILED: { severity: 'error', exit: x.failure, text: 'the cluster could not be stopped' },
  STOP_REFUSED: { severity: 'error', exit: x.refused, text: 'the VM needs this replica' },
  DESTROY_REFUSED: { severity: 'error', exit: x.refused, text: 'the VM cannot be destroyed' },
  DESTROY_FAILED: { severity: 'error', exit: x.failure, text: 'not all files of the VM were removed' },
  SELFTEST_REFUSED: { severity: 'error', exit: x.refused, text: 'a host has no room for the self-test' },
  SELFTEST_FAILED: { severity: 'error', exit: x.failure, text: 'the self-test failed' },
  INTERRUPTED: { severity: 'error', exit: x.interrupted, text: 'interrupted' },

  // other machines
  HOST_UNREACHABLE: { severity: 'error', exit: x.unreachable, text: 'the host cannot be reached' },
  HOST_RESTRICTED: { severity: 'error', exit: x.refused, text: 'the host does not allow this' },
  REHEARSAL_FAILED: { severity: 'error', exit: x.refused, text: 'the hosts cannot run the VM' },
  HOST_WRONG: { severity: 'error', exit: x.configuration, text: 'this is another host' },

  // the admin interface
  DAEMON_UNREACHABLE: { severity: 'error', exit: x.unreachable, text: 'the daemon does not answer' },
  DAEMON_TIMEOUT: { severity: 'error', exit: x.timeout, text: 'the daemon did not answer in time' },
  REQUEST_INVALID: { severity: 'error', exit: x.refused, text: 'the request is not valid' },
  REQUEST_TOO_LARGE: { severity: 'error', exit: x.refused, text: 'the request or its answer is too large' },
  REQUEST_SLOW: { severity: 'error', exit: x.refused, text: 'the request did not arrive in time' },
  METHOD_UNKNOWN: { severity: 'error', exit: x.refused, text: 'the daemon has no such method' },
  ADMIN_BUSY: { severity: 'error', exit: x.refused, text: 'too many connections to the daemon' },

  // the HTTP API
  PORT_UNAVAILABLE: { severity: 'error', exit: x.failure, text: 'the port cannot be opened' },
  TOKEN_WRONG: { severity: 'error', exit: x.refused, text: 'the token is missing or wrong' },
  ORIGIN_REFUSED: { severity: 'error', exit: x.refused, text: 'the request comes from another origin' },
  READ_ONLY: { severity: 'error', exit: x.refused, text: 'the server is read-only' },
  RESOURCE_UNKNOWN: { severity: 'error', exit: x.refused, text: 'the API has no such resource' },

  // the log and the vote
  LOG_DAMAGED: { severity: 'error', exit: x.storage, text: 'the log is damaged below its durable mark' },
  RECORD_RING_FULL: { severity: 'warning', exit: x.failure, text: 'the ring of records is full' },
  WAL_OPEN: { severity: 'fatal', exit: x.storage, text: 'the log cannot be opened' },
  WAL_FOREIGN: { severity: 'fatal', exit: x.storage, text: 'the log belongs to another cluster or node' },
  WAL_READ: { severity: 'error', exit: x.storage, text: 'the log cannot be read' },
  WAL_RELEASED: { severity: 'warning', exit: x.storage, text: 'the log no longer holds these entries' },
  WAL_FAILED: { severity: 'fatal', exit: x.storage, text: 'the log could not be written' },
  WAL_FULL: { severity: 'fatal', exit: x.storage, text: 'the disk of the log is full' },
  HARD_STATE_LOST: { severity: 'fatal', exit: x.storage, text: 'both copies of the vote file are lost' },
  STORAGE_SLOW: { severity: 'warning', exit: x.storage, text: "a member's storage is slow" },
  HARD_STATE_FAILED: { severity: 'fatal', exit: x.storage, text: 'the vote file could not be written' },

  // the fabric and the peers
  FABRIC_UNKNOWN: { severity: 'fatal', exit: x.configuration, text: 'there is no such fabric' },
  VERBS_OPEN: { severity: 'fatal', exit: x.configuration, text: 'the RDMA device cannot be used' },
  FABRIC_CONNECT: { severity: 'error', exit: x.failure, text: 'the fabric cannot reach a peer' },
  FABRIC_CORRUPT: { severity: 'error', exit: x.failure, text: 'the fabric loses or changes data' },
  FABRIC_BUSY: { severity: 'warning', exit: x.failure, text: 'the fabric takes no more work now' },
  CPU_SHORTAGE: { severity: 'warning', exit: x.failure, text: 'the host is short of CPU' },
  LINK_SLOW: { severity: 'warning', exit: x.failure, text: 'the links between the members are slow' },
  FABRIC_DOWN: { severity: 'warning', exit: x.failure, text: 'the connection to a peer is down' },
  FABRIC_REGION: { severity: 'fatal', exit: x.failure, text: 'a memory region cannot be registered' },
  FABRIC_BOUNDS: { severity: 'error', exit: x.failure, text: 'a remote access is out of bounds' },
  FABRIC_GRANT: { severity: 'error', exit: x.failure, text: 'memory of a peer cannot be attached' },
  SHM_OPEN: { severity: 'fatal', exit: x.failure, text: 'the shared memory cannot be opened' },
  SHM_BUSY: { severity: 'error', exit: x.alreadyRunning, text: 'the shared memory is in use' },
  PEER_STREAM: { severity: 'warning', exit: x.failure, text: 'a peer sent an invalid record' },
  PEER_REFUSED: { severity: 'warning', exit: x.failure, text: 'a peer was refused' },
  MEMBER_REMOVED: { severity: 'error', exit: x.configuration, text: 'the host is no longer a member' },
  MEMBER_REPLACED: {
    severity: 'warning',
    exit: x.failure,
    text: 'this host was replaced by another',
  },
  SETTINGS_DIFFER: {
    severity: 'error',
    exit: x.configuration,
    text: 'two members are configured differently',
  },
  VERSION_MISMATCH: { severity: 'error', exit: x.configuration, text: 'the versions do not match' },

  // the host
  HOST_EVENTS: { severity: 'warning', exit: x.failure, text: 'the host cannot be watched' },
  METRICS_UNAVAILABLE: { severity: 'warning', exit: x.failure, text: 'metrics cannot be served' },
  SIDE_JOB_FAILED: { severity: 'warning', exit: x.failure, text: 'a side job of the daemon has failed' },
  HOST_MEMORY: { severity: 'fatal', exit: x.failure, text: 'the memory of the host has failed' },

  // the guest
  GUEST_FROZEN: { severity: 'error', exit: x.failure, text: 'the guest is frozen' },
  GUEST_MEMORY: { severity: 'error', exit: x.failure, text: 'the memory of the guest cannot be used' },
  PAGE_SET: { severity: 'error', exit: x.failure, text: 'a set of pages is not valid' },
  IMAGE_UNUSABLE: { severity: 'error', exit: x.failure, text: 'the image cannot be imported' },
  LIBVIRT_FAILED: { severity: 'error', exit: x.failure, text: 'a request to libvirt failed' },
  MIGRATION_REFUSED: { severity: 'error', exit: x.refused, text: 'the VM cannot be moved' },
  MIGRATION_FAILED: { severity: 'error', exit: x.failure, text: 'the VM was not moved' },
  STORAGE_FAILED: { severity: 'error', exit: x.storage, text: 'a volume fails or is full' },
  DISK_FAILED: { severity: 'error', exit: x.storage, text: 'a disk of the VM cannot be used' },
  CPU_UNSUPPORTED: { severity: 'error', exit: x.configuration, text: "a host does not support the VM's CPU" },
  CPU_MISMATCH: { severity: 'error', exit: x.refused, text: "the hosts' CPUs are incompatible" },
  MEDIA_INVALID: {
    severity: 'error',
    exit: x.storage,
    text: 'a CD-ROM image or UEFI variable file cannot be used',
  },
  QEMU_FAILED: { severity: 'error', exit: x.failure, text: 'QEMU did not start' },
  QEMU_LOST: { severity: 'error', exit: x.failure, text: 'QEMU ended' },
  QEMU_OUTDATED: {
    severity: 'error',
    exit: x.failure,
    text: 'the configured QEMU is too old',
  },
  QEMU_UNCONFINED: { severity: 'warning', exit: x.failure, text: 'QEMU runs without Landlock' },
  VM_LINK: { severity: 'error', exit: x.failure, text: 'the link to QEMU failed' },
  FLOW_STATE: { severity: 'error', exit: x.failure, text: 'the state of the connections is not valid' },
  TAP_OPEN: { severity: 'fatal', exit: x.failure, text: 'the tap cannot be opened' },
  GUEST_WRONG_STATE: { severity: 'error', exit: x.refused, text: 'the guest is in no state for this' },
  GUEST_STATE_INVALID: { severity: 'error', exit: x.failure, text: 'the guest state is not valid here' },
  GUEST_PROTECTED: { severity: 'error', exit: x.refused, text: 'the guest is protected' },
  AGENT_UNAVAILABLE: { severity: 'error', exit: x.refused, text: 'nothing was sent to the guest agent' },
  AGENT_TIMEOUT: { severity: 'error', exit: x.timeout, text: 'the guest agent has not replied in time' },
  AGENT_FAILED: { severity: 'error', exit: x.failure, text: 'the guest agent reports an error' },
  NO_DISPLAY: { severity: 'error', exit: x.refused, text: 'the VM has no display' },
  CONSOLE_CLOSED: { severity: 'error', exit: x.failure, text: 'the connection to the console has ended' },
  SHUTDOWN_TIMEOUT: { severity: 'error', exit: x.timeout, text: 'the guest has not shut down' },
  SHUTDOWN_REFUSED: { severity: 'error', exit: x.refused, text: 'the guest cannot be shut down' },
  REBOOT_TIMEOUT: { severity: 'error', exit: x.timeout, text: 'the VM has not restarted' },
  QMP_FAILED: { severity: 'error', exit: x.failure, text: 'QEMU refused a command' },
  QMP_TIMEOUT: { severity: 'error', exit: x.timeout, text: 'QEMU did not answer in time' },
  GUEST_BEHIND: {
    severity: 'warning',
    exit: x.failure,
    text: 'the guest may lack acknowledged state',
  },
  LAN_SILENT: {
    severity: 'warning',
    exit: x.refused,
    text: "the VM's network does not reach this replica",
  },
  GUEST_GIVEN_UP: { severity: 'warning', exit: x.failure, text: "a replica's guest was discarded" },
  BOOT_REFUSED: { severity: 'error', exit: x.refused, text: 'no guest is booted' },
  GUEST_NOT_READY: { severity: 'fatal', exit: x.timeout, text: 'the guest is not ready' },

  // state transfer
  SYNC_REFUSED: { severity: 'error', exit: x.refused, text: 'the resync was refused' },
  BACKUP_REFUSED: { severity: 'error', exit: x.refused, text: 'the backup was refused' },
  BACKUP_FAILED: { severity: 'error', exit: x.failure, text: 'the backup was aborted' },
  BACKUP_INVALID: { severity: 'error', exit: x.storage, text: 'the backup is damaged or incomplete' },
  REVERT_REFUSED: { severity: 'error', exit: x.refused, text: 'the VM cannot be reverted to this point' },
  REVERT_FAILED: { severity: 'error', exit: x.failure, text: 'the revert did not finish' },
  STANDBY_REFUSED: { severity: 'error', exit: x.refused, text: 'the standby refuses this' },
  TWIN_RUNNING: { severity: 'error', exit: x.refused, text: 'another instance of this VM is running' },
  SYNC_ABANDONED: { severity: 'warning', exit: x.failure, text: 'the resync was aborted' },
  SYNC_MEMORY: { severity: 'error', exit: x.failure, text: 'the resync has no usable memory or files' },
  SYNC_PEER: { severity: 'error', exit: x.failure, text: 'the peer sent invalid resync data' },
  DISKS_DIFFER: { severity: 'error', exit: x.storage, text: 'the replicas of a disk differ' },
  DISKS_DAMAGED: { severity: 'error', exit: x.storage, text: 'a disk is damaged on every server' },
  VERIFY_REFUSED: { severity: 'error', exit: x.refused, text: 'comparing the guests was refused' },
  VERIFY_ABANDONED: { severity: 'warning', exit: x.failure, text: 'comparing the guests was aborted' },
  // the outputs
  OUTPUT_DIVERGED: { severity: 'warning', exit: x.failure, text: "a guest's output differs" },
  PRIMARY_DIVERGED: {
    severity: 'error',
    exit: x.failure,
    text: "the output of a majority of guests differs from the primary's",
  },

  // leadership
  MEMBER_REFUSED: { severity: 'error', exit: x.refused, text: 'the member cannot be replaced' },
  RECOVER_REFUSED: { severity: 'error', exit: x.refused, text: 'the recovery was refused' },
  CHANGE_REFUSED: { severity: 'error', exit: x.refused, text: 'the change was refused' },
  CHANGE_ABANDONED: { severity: 'warning', exit: x.timeout, text: 'the change was aborted' },
  CHANGE_INCOMPLETE: {
    severity: 'error',
    exit: x.timeout,
    text: 'the change is committed, and a member has not applied it',
  },
  RESTART_NEEDED: {
    severity: 'warning',
    exit: x.failure,
    text: 'the replica exits so that its unit restarts it',
  },
  NOT_PRIMARY: { severity: 'error', exit: x.refused, text: 'this replica is not the primary' },
  LEADERSHIP_LOST: { severity: 'warning', exit: x.failure, text: 'leadership was lost' },
  TRANSFER_REFUSED: { severity: 'error', exit: x.refused, text: 'the leadership transfer was refused' },
  TRANSFER_ABANDONED: { severity: 'warning', exit: x.timeout, text: 'the leadership transfer was abandoned' },

  // the program itself
  ADDON_MISSING: { severity: 'fatal', exit: x.failure, text: 'the native addon is missing or does not load' },
  NODEJS_OUTDATED: { severity: 'fatal', exit: x.configuration, text: 'the JavaScript runtime is too old' },
  INVARIANT_BROKEN: { severity: 'fatal', exit: x.failure, text: 'an invariant is broken' },
  INTERNAL: { severity: 'fatal', exit: x.failure, text: 'internal error' },
} as const satisfies Record<string, ErrorRow>;

export type ErrorCode = keyof typeof errorTable;

export function isErrorCode(code: unknown): code is ErrorCode {
  return typeof code === 'string' && Object.hasOwn(errorTable, code);
}

export interface FalconErrorOptions {
  /** Path of the wrong value: `nodes[1].address`. */
  readonly path?: string | undefined;
  /** The member that reported the error, or that could not be reached. */
  readonly node?: string | undefined;
  readonly cause?: unknown;
}

export class FalconError extends Error {
  readonly code: ErrorCode;
  readonly detail: string;
  readonly path: string | undefined;
  readonly node: string | undefined;

  constructor(code: ErrorCode, detail = '', options: FalconErrorOptions = {}) {
    const parts = [errorTable[code].text, options.path ?? '', detail].filter((part) => part !== '');
    super(singleLine(parts.join(': ')), options.cause === undefined ? undefined : { cause: options.cause });
    this.name = 'FalconError';
    this.code = code;
    this.detail = detail;
    this.path = options.path;
    this.node = options.node;
  }

  get severity(): Severity {
    return errorTable[this.code].severity;
  }

  /** What the process exits with if this error ends it. */
  get exit(): number {
    return errorTable[this.code].exit;
  }
}

const storageErrnos = ['EIO', 'ENOSPC', 'EDQUOT', 'EROFS'];

/** Any thrown value as a FalconError: what is none of ours becomes STORAGE_FAILED or INTERNAL. */
export function asFalconError(error: unknown): FalconError {
  if (error instanceof FalconError) return error;
  // A `using` resource failed to close after a failure: the first failure is the cause.
  if (error instanceof SuppressedError) return asFalconError(error.suppressed);
  const code = storageErrnos.includes(errnoOf(error) ?? '') ? 'STORAGE_FAILED' : 'INTERNAL';
  return new FalconError(code, messageOf(error), { cause: error });
}

/** `error` with its `node` set, unless it names one already. */
export function errorAt(node: string, error: unknown): FalconError {
  const known = asFalconError(error);
  if (known.node !== undefined) return known;
  return new FalconError(known.code, known.detail, { path: known.path, node, cause: known.cause });
}

/** The error that another process or the native code reported; a code we do not know becomes INTERNAL. */
export function remoteError(code: unknown, detail: string): FalconError {
  if (isErrorCode(code)) return new FalconError(code, withoutPrefix(detail, `${errorTable[code].text}: `));
  return new FalconError('INTERNAL', `${String(code)}: ${detail}`);
}

/** `falcon: CODE: message`, always one line. */
export function formatError(error: unknown, program = 'falcon'): string {
  const known = asFalconError(error);
  return `${program}: ${known.code}: ${known.message}`;
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** The system's name of an error (`ENOENT`), or null. */
export function errnoOf(error: unknown): string | null {
  if (!(error instanceof Error) || !('code' in error)) return null;
  return typeof error.code === 'string' ? error.code : null;
}

function withoutPrefix(text: string, prefix: string): string {
  if (text === prefix.slice(0, -2)) return '';
  return text.startsWith(prefix) ? text.slice(prefix.length) : text;
}

function singleLine(text: string): string {
  return oneLine(text.replaceAll(/\s*[\r\n]+\s*/g, ' ')).trim();
}

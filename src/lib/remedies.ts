/** What an operator does about each error code, for `falcon help CODE` and docs/reference/errors.md. Links start from that page. */
import type { ErrorCode } from './errors.js';

const bug = "This is a bug in Falcon. Report it with the daemon's log.";
const retried =
  "Falcon retries by itself. If it recurs, check that all hosts run the same release, and report it with both daemons' logs.";
const replace = 'If the other members serve, replace this one with `falcon member replace`.';

export const remedies: Readonly<Record<ErrorCode, string>> = {
  ADDON_MISSING:
    'Reinstall the package, or run `make build` in a checkout. After an install with npm, run the script that the error names.',
  ADDRESS_TAKEN:
    'Choose a free address. If the VM itself still runs there, pass `--unchecked` and stop it before `falcon up`.',
  ADMIN_BUSY: 'Retry, and look for a client that keeps connections to `admin.sock` open.',
  AGENT_FAILED: "The detail is the agent's. `falcon agent DIR guest-info` lists the commands that it allows.",
  AGENT_TIMEOUT:
    'Check in the guest whether the request has run before you repeat it with a longer `--timeout`.',
  AGENT_UNAVAILABLE:
    'Set `vm.ready` to `agent`, and start `qemu-guest-agent` in the guest. It is safe to retry.',
  ALREADY_RUNNING: 'Check with `falcon status`. Start a single missing replica with `falcon up --node`.',
  BACKUP_FAILED:
    'No incomplete image is kept. Fix the cause in the detail, often a lack of space, and run the backup again.',
  BACKUP_INVALID:
    'Copy all files of the backup again, or restore another backup. `falcon restore --salvage` restores what can be read.',
  BACKUP_REFUSED:
    'A backup needs a VM with disks, a target that does not exist, and no other backup in progress.',
  BOOT_REFUSED:
    '`falcon boot` applies only while a majority runs and the VM waits for a member. Check `falcon status`.',
  CHANGE_ABANDONED: 'A member did not respond in time, and nothing changed. Bring all members up and retry.',
  CHANGE_INCOMPLETE:
    'Remove the obstacle that the detail names. The member keeps trying, and `falcon status` shows why it fails.',
  CHANGE_REFUSED: 'Nothing changed. Remove the obstacle that the detail names, and retry.',
  CLUSTER_ELSEWHERE:
    'Use the directory that the detail names. A duplicate of a cluster directory is not a second cluster.',
  CLUSTER_EXISTS: 'Choose another directory, or move the existing one away.',
  CONFIG_INVALID:
    'Correct the [field](configuration.md) that the message names, then run `falcon config check`.',
  CONFIG_UNREADABLE:
    "Correct the file's JSON syntax or permissions. `DIR/falcon.json.last-good` holds the last valid configuration.",
  CONSOLE_CLOSED: 'Check with `falcon status` that the VM runs, and attach again.',
  CPU_MISMATCH:
    'Use hosts with compatible CPUs, or a [CPU model](../operating/cpu-models.md) that behaves the same on all of them.',
  CPU_UNSUPPORTED:
    'Choose a [CPU model](../operating/cpu-models.md) that the host supports, or another host. `falcon doctor` checks each host.',
  DAEMON_TIMEOUT:
    'The request may still take effect, so check `falcon status`. On slow hosts, raise `timeouts.adminRequestMs`.',
  DAEMON_UNREACHABLE:
    'Start the replica with `falcon up`. If it exited, `falcon status` or its log has the reason.',
  SELFTEST_REFUSED: 'Free memory on that host. The test VM must not take it from other VMs.',
  SELFTEST_FAILED: 'See [if a check fails](../operating/selftest.md#if-a-check-fails).',
  DESTROY_FAILED: 'Fix the cause in the detail, and run `falcon destroy` again to remove the rest.',
  DESTROY_REFUSED:
    'Nothing was removed. Remove the obstacle that the detail names, and run `falcon destroy` again.',
  DISKS_DAMAGED:
    'Check the data in the guest, and restore the affected files from a backup. `falcon verify --disks` reports each place once, and then accepts its data.',
  DISKS_DIFFER:
    'To find out which replica is right, look for I/O errors on each host, and verify the data in the guest with each as primary. ' +
    'Make that one the primary with `falcon transfer-leader`, then run `falcon sync --whole` for each other one.',
  STORAGE_FAILED: "Check the volume's free space, its mount and the host's kernel log.",
  DISK_FAILED:
    "Check the [disk's](../concepts/disks.md) path, size, free space and I/O errors on the host that reports it.",
  FABRIC_BOUNDS: retried,
  FABRIC_BUSY: 'None: the write is retried. If replication lags, check the link to the peer.',
  FABRIC_CONNECT: 'Check addresses, routes and firewalls between the hosts with `falcon doctor`.',
  CPU_SHORTAGE:
    'The VM is [slower until the load ends](../concepts/crowded-hosts.md). Move VMs or other work off the host.',
  LINK_SLOW:
    'The VM stays protected, but each response waits for a round trip. Check the network between the hosts.',
  FABRIC_CORRUPT: "Update rdma-core and the NIC's firmware, or set `fabric` to `tcp`.",
  FABRIC_DOWN: "Falcon reconnects by itself. If it cannot, check the peer's host and the link.",
  FABRIC_GRANT: retried,
  FABRIC_REGION: 'Check free memory and the locked-memory limit with `falcon doctor`.',
  FABRIC_UNKNOWN: 'Set `fabric` to `shm`, `tcp` or `verbs`.',
  FLOW_STATE: retried,
  GUEST_BEHIND:
    'None while an in-sync replica exists: this guest is resynced. Otherwise `falcon status` names the member that the VM waits for.',
  GUEST_FROZEN:
    'Save its memory with `falcon dump` if you need it, repair the host, then run `falcon discard`.',
  GUEST_GIVEN_UP: "None. It records that `falcon boot` discarded this member's state.",
  GUEST_MEMORY: "Make room for the guest's memory in `/dev/shm`.",
  GUEST_NOT_READY: "Look at the guest's console. Check `vm.ready`, or raise `vm.readyTimeoutMs`.",
  GUEST_PROTECTED: "Control the VM with `falcon` commands, not through QEMU's monitor.",
  GUEST_STATE_INVALID: 'Check that all hosts have the same Falcon release and virtual hardware.',
  GUEST_WRONG_STATE:
    "Check the guest's state with `falcon status`. `dump` and `discard` need a frozen guest.",
  STORAGE_SLOW:
    'The VM stays protected, but responds and fails over more slowly. Relieve or replace the device.',
  HARD_STATE_FAILED:
    "Repair or free the file system of the node's directory. A running replica retries by itself; otherwise run `falcon up --node`.",
  HARD_STATE_LOST: `Do not restore or copy a vote file: the member could vote twice. ${replace}`,
  HOST_EVENTS:
    "Let the daemon read the kernel's log and trace events. Until then, [hardware errors](../concepts/fault-detection.md) may go unnoticed.",
  HOST_MEMORY:
    "Test the host's memory and check that `/dev/shm` has room, or move the member with `falcon member replace`.",
  HOST_UNREACHABLE:
    'Check that `ssh HOST` works without a prompt, as root or with sudo, and that Falcon is installed there.',
  HOST_RESTRICTED:
    'Add the path to `/etc/falcon/allowed-paths` on every host of the VM, or use an unrestricted key. See [the restricted key](../operating/fleet-key.md).',
  REHEARSAL_FAILED:
    'The detail names each cause and its remedy. Repeat the command with `--check` until it passes.',
  HOST_WRONG: "Run the command on a host of the cluster, and check that the host has its node's `address`.",
  IMAGE_UNUSABLE:
    'The detail names the cause. Repair the image or convert it with `qemu-img`, and import it again.',
  INTERNAL: bug,
  INTERRUPTED: 'Run the command again to complete it.',
  INVARIANT_BROKEN: `The replica stopped to stay safe; \`falcon up --node\` starts it. ${bug}`,
  LAN_SILENT: "Check this host's uplink, bridge and firewall on the VM's network.",
  LEADERSHIP_LOST: 'Check with `falcon status` whether the request took effect, and repeat it if not.',
  LIBVIRT_FAILED: 'Check that libvirtd runs and that `--connect` names it, then run the command again.',
  LOCK_LOST:
    'The hosts have refused its remaining steps. Check `falcon health`, and run the command again to finish it.',
  VM_LOCKED:
    'Nothing changed. Retry when the command that the detail names has ended. If it hangs, `falcon unlock` [breaks its lock](../operating/lock.md).',
  SHUTDOWN_TIMEOUT:
    'The guest keeps running, and may still be shutting down: see `falcon console`. Retry, or pass `--timeout` or `--force` to cut its power.',
  SHUTDOWN_REFUSED:
    'The guest is unchanged. Follow `falcon health` until the VM has a primary and a running guest, or pass `--force` to cut its power.',
  LOCK_UNUSABLE: 'Check that the directory is writable, and that its file system supports `flock`.',
  LOG_DAMAGED: "The replica fetches the log from its peers. Check the health of the log's disk.",
  MEDIA_INVALID: 'Restore the named file in `DIR/media`, from another host or from its source.',
  MEMBER_REFUSED:
    'Bring up a majority with a serving primary, and remove the obstacle that the detail names.',
  MEMBER_REMOVED:
    'This host is no longer a member. Stop its replica; to use the host again, run `falcon member add`.',
  MEMBER_REPLACED: 'This host is no longer a member. Do not start it again; its directory can be removed.',
  METHOD_UNKNOWN: 'The host runs an older release. Install the new one there and run `falcon restart`.',
  SIDE_JOB_FAILED:
    'The VM is not affected, and the job restarts by itself. If it fails again and again, remove the cause that the log names.',
  METRICS_UNAVAILABLE:
    'Check that the host has the address in the `metrics` section, and that the port is free. The VM is not affected.',
  MIGRATION_FAILED: 'The lines before it say where the VM runs. Remove the cause, and run the command again.',
  MIGRATION_REFUSED: 'Apply the remedy that is listed with each obstacle. `--drop NAME` accepts a loss.',
  NODEJS_OUTDATED: 'Install the named version of Node.js, or use the package, which has its own.',
  NOT_INITIALISED: 'Check the path or name, or create the cluster with `falcon init` or `falcon import`.',
  NOT_PRIMARY: 'Send the request to the primary. If `falcon status` shows none, bring up a majority.',
  NOT_PRIVATE: 'Make the named directory writable by its owner alone, or move the cluster to one that is.',
  NOT_STARTED: "The fleet's manager tries another host. `falcon events` has the reason.",
  NO_DISPLAY: 'Use the serial console, or set `vm.hardware.display` to `vga` while the cluster is down.',
  ORIGIN_REFUSED: 'Open the page at the address that `falcon ui` printed.',
  OUTPUT_DIVERGED:
    'None: the backup is resynced. If it recurs, see `falcon divergence` and [output masks](../concepts/output-modes.md#masks).',
  PAGE_SET: retried,
  PEER_REFUSED:
    "Check that both hosts have the same `secret` and cluster name, and that the peer's host was not replaced.",
  PEER_STREAM: 'Falcon reconnects by itself. If it recurs, check the link and the memory of both hosts.',
  PORT_UNAVAILABLE: 'Choose another port, or stop the program that uses it.',
  PRIMARY_DIVERGED:
    "Check the primary's host, and inspect the difference with `falcon divergence`. `output.primaryDiverged` sets the reaction.",
  QEMU_FAILED: "Read `qemu.log` in the node's directory, and run `falcon doctor`.",
  QEMU_LOST:
    "Read `qemu.log` in the node's directory, and look for an out-of-memory kill. The replica is resynced by itself.",
  QEMU_OUTDATED: 'Remove `vm.qemu`, or build it from this release, and run `falcon restart`.',
  QEMU_UNCONFINED: '`falcon doctor` has the cause and its remedy. The VM runs meanwhile.',
  QMP_FAILED: "Read `qemu.log` in the node's directory, and check that `vm.qemu` is Falcon's build of QEMU.",
  QMP_TIMEOUT:
    "Check the host's load and disks. On slow hosts, raise `timeouts.qmpRequestMs` and `timeouts.qemuStartMs`.",
  READ_ONLY: 'Use the CLI, or restart `falcon ui` with `--allow-writes`.',
  REBOOT_TIMEOUT:
    'Look at the guest with `falcon console`. If it hangs, `falcon reset` restarts it without a shutdown.',
  RECORD_RING_FULL:
    'None: the sender waits for the peer. If a backup keeps lagging, check its load and its link.',
  RECOVER_REFUSED:
    'The message names the cause. While a majority responds, use `falcon member replace` or `falcon member remove`.',
  REQUEST_INVALID: 'Correct the [request](api.md). The message names the wrong parameter.',
  REQUEST_SLOW: 'Send each request as one complete line, and close idle connections.',
  REQUEST_TOO_LARGE: 'Send smaller [requests](api.md), and fewer at once.',
  RESOURCE_UNKNOWN: 'Check the method and the path of the request.',
  RESTART_NEEDED: 'None: systemd restarts the replica. Without systemd, run `falcon up --node`.',
  REVERT_FAILED: 'The VM has its old disks or those of the point, never a mix. Run the same command again.',
  REVERT_REFUSED:
    'Nothing changed. Remove the obstacle that the detail names, or make a new VM of the point with `falcon restore`.',
  SECRET_MODE: 'Run `chmod 600 DIR/secret`.',
  SECRET_WRONG: 'Copy `secret` from another host of the same cluster.',
  SETTINGS_DIFFER: 'Give the named field the same value on all hosts ([configuration](../configuration.md)).',
  SHM_BUSY: 'Another daemon runs as this member. Stop it with `falcon down --node`.',
  SHM_OPEN: 'Check that `/dev/shm` is mounted, writable and has room.',
  STANDBY_REFUSED: 'Nothing changed. The detail names the next step.',
  START_FAILED:
    "Fix the cause in the detail or in the daemon's log, and run `falcon up` again. `falcon doctor` checks the hosts.",
  START_REFUSED: "Let the fleet's manager start the VM, or release the VM with `falcon vm remove`.",
  STOP_FAILED: 'Look for a process that is stuck in I/O, then run `falcon down` again.',
  STOP_REFUSED: 'Wait until the other replicas are in sync, or stop the whole VM with `falcon down`.',
  SYNC_ABANDONED:
    "Retry with `falcon sync`. If it recurs, check the link and the guest's write rate ([resync](../concepts/checkpoints.md)).",
  SYNC_MEMORY: 'Make room in `/dev/shm` on both hosts ([resync](../concepts/checkpoints.md)).',
  SYNC_PEER: retried,
  SYNC_REFUSED: 'Name a backup that runs a guest, while a primary serves.',
  TAP_OPEN:
    'Check that the bridge or tap exists, that no other process has the tap open, and that the daemon runs as root.',
  TOKEN_WRONG: 'Use the address or token that `falcon ui` printed when it started.',
  TRANSFER_ABANDONED:
    'Check with `falcon status` which member is primary, and retry when the target is in sync.',
  TRANSFER_REFUSED:
    'Choose a reachable, healthy backup. Clear a repaired fault with `falcon report --severity mended`.',
  TWIN_RUNNING:
    'Two VMs would share one address. Stop the other instance first. If it has replaced this one, [fail back](../operating/second-site.md#fail-back).',
  USAGE: 'See `falcon help COMMAND`.',
  VERBS_OPEN: 'Check the [RDMA](../operating/rdma.md) device, port and GID with `falcon doctor`.',
  VERIFY_ABANDONED: 'Run `falcon verify` again when no resync or failover is in progress.',
  VERIFY_REFUSED: 'It needs a primary and a backup with a ready guest. The detail names what is missing.',
  VERSION_MISMATCH:
    '[Upgrade](../operating/upgrade.md) through a release that both sides support, or stop the cluster, upgrade all hosts and start it.',
  VM_LINK: "Check that `vm.qemu` is the QEMU of this release, and read `qemu.log` in the node's directory.",
  WAL_FAILED: `Repair the log's disk. A running replica retries by itself; otherwise run \`falcon up --node\`. ${replace}`,
  WAL_FOREIGN: "Put this node's own directory back, or replace the member with `falcon member replace`.",
  WAL_FULL:
    "Free space on the log's disk without deleting log files. A running replica retries by itself; otherwise run `falcon up --node`. `log.retainBytes` bounds the log.",
  WAL_OPEN: "Check that the node's `wal` directory is mounted and writable.",
  WAL_READ: `Check the log's disk. ${replace}`,
  WAL_RELEASED:
    'None: the replica was away for longer than the log is kept, and is resynced. `log.retainBytes` sets that limit.',
};

/**
 * Every bound of the TypeScript side, with its unit in its name.
 *
 * What a bound is for stands beside it; how bounds depend on each other is checked when this file loads, so a
 * change that breaks a relation fails in the first test that runs. A cluster's `timeouts` (api/config/timeouts.ts)
 * override some durations after that, so read a duration where it is used, not when a module loads.
 */
import assert from 'node:assert/strict';

export const defaultBounds = {
  // the cluster
  nodesMax: 7,
  nodeNameMaxChars: 32,
  clusterNameMaxChars: 48,
  configMaxBytes: 256 * 1024,
  /** Levels of objects and lists in a configuration or a request. */
  jsonDepthMax: 64,
  secretBytes: 32,
  /** sun_path of Linux is 108 bytes with its terminating zero. */
  socketPathMaxBytes: 107,
  /** IFNAMSIZ of Linux is 16 with its terminating zero. */
  interfaceNameMaxChars: 15,
  /** IB_DEVICE_NAME_MAX of Linux is 64 with its terminating zero. */
  rdmaDeviceMaxChars: 63,
  /** Many packets of the largest MTU, so that a switch with a smaller one is found. */
  rdmaProbeBytes: 64 * 1024,
  rdmaLinkLogMs: 1_000,
  /** A kernel command line of x86-64. */
  kernelAppendMaxChars: 1024,

  // the admin interface
  adminLineMaxBytes: 1024 * 1024,
  adminConnectionsMax: 16,
  /** Requests of one connection that were read and are not answered yet. */
  adminPendingMaxRequests: 64,
  /** From the first byte of a line to its end, and for an answer to be taken. */
  adminSlowMs: 5_000,
  adminIdleMs: 60_000,
  adminRequestMs: 2_000,
  /** How long a leadership transfer waits for the target's log before it is aborted. */
  adminTransferMs: 30_000,

  // other machines
  sshConnectMs: 10_000,
  /** For ssh to print its configuration. */
  sshConfigMs: 2_000,
  /** How long a host is awaited after the primary has reported that it cannot reach that host either. */
  missedHostMs: 3_500,
  /** How often a machine is asked whether it is still there. */
  sshAliveMs: 5_000,
  /** A replica that its host starts waits so long for the host's address. */
  hostAddressWaitMs: 40_000,
  hostStartMs: 120_000,
  hostStopMs: 60_000,
  /** Measuring a disk, trying KVM. */
  hostFactsMs: 60_000,

  // a VM's lock, and the guards of steps
  /** A host ends the lock of a command from which it has received nothing for so long. */
  lockSilenceMs: 30_000,
  /** How often a host looks whether its lock was broken, or its holder is silent. */
  lockCheckMs: 500,
  /** A command waits so long for another one's lock. That outlasts a silent holder. */
  lockWaitMs: 35_000,
  /** Once a majority is locked, the other hosts get so long to reply before the command begins. */
  lockStragglerMs: 1_000,
  /** `falcon unlock` lets a step that is under way finish for so long, and then kills it. */
  lockBreakMs: 10_000,
  /** A host that cannot ask the primary accepts a command's reading of the verdict for so long. */
  verdictFreshMs: 10_000,
  /** The grace of a shutdown that never cuts the power. */
  neverMs: Number.MAX_SAFE_INTEGER,

  // the bootstrap
  /** From the connection to the end of the hellos. */
  bootstrapHandshakeMs: 3_000,
  /** Connections without a valid hello so far. */
  bootstrapConnectionsMax: 64,
  /** Handshakes without evidence of membership: from one address, and from all that are not a member's together. */
  handshakesOfAddress: { perSecond: 20, burst: 64, waitMaxMs: 1_000 },
  handshakesOfStrangers: { perSecond: 40, burst: 128, waitMaxMs: 1_000 },
  handshakeAddressesKept: 1024,
  handshakeEvidenceKept: 4096,
  bootstrapHelloMaxBytes: 16 * 1024,
  descriptorMaxBytes: 4 * 1024,
  bootstrapKeepAliveMs: 1_000,
  bootstrapRedialMinMs: 20,
  bootstrapRedialMaxMs: 1_000,
  /** Removed members whose hosts are remembered, so that they can be stopped. */
  formerMembersMax: 16,
  /** A connection that lasted this long is redialled at once, others with back-off. */
  bootstrapSettledMs: 2_000,
  bootstrapWarningEveryMs: 10_000,
  /** A member's addresses beside its preferred one. */
  fallbacksMax: 3,
  /** Between two probes of a path: usually, while the fabric is silent, and of an optional one that has never worked. */
  pathProbeMs: 1_000,
  pathUrgentMs: 25,
  pathUnusedMs: 60_000,
  /** The path in use has failed when another has answered so many rounds without it. */
  pathRoundsLost: 4,
  /** It has also failed when the members' connection has broken so often within `pathBreaksMs`. */
  pathBreaksMax: 3,
  pathBreaksMs: 60_000,
  /** A path that answers so much later than another has been interrupted. */
  pathLateMs: 200,
  /** A probe connection without an answer is closed. */
  pathDownMs: 2_000,
  /** The fabric counts as silent for so long after either member has missed the other. */
  pathSuspicionMs: 400,
  /** An election waits so long for a pair that is moving to another path. */
  pathReroutingMs: 400,
  pathHoldMinMs: 5_000,
  pathHoldMaxMs: 320_000,
  /** A fallback takes half of its NIC's speed. This is assumed of a NIC that reports none. */
  fallbackLinkMbit: 1_000,
  /** The most that a test of RDMA between two daemons takes. */
  rdmaRetestMs: 30_000,

  // the engine
  tickMs: 5,
  guestReportMs: 100,
  /** After so long without an event a replica ticks once in `restReports` report intervals, and surveys only for its reports. */
  idleAfterMs: 500,
  restReports: 0.5,
  /** A rest that ends later than this was a stall. */
  restSlackMs: 10,
  /** A VM is lightly used after so many report intervals with fewer than `lowLoadEntries` frames in each direction. */
  lowLoadReports: 10,
  lowLoadEntries: 50,
  /** Its replicas tick once in so many report intervals, and at least once in `sleepMaxMs`. */
  sleepReports: 3,
  sleepMaxMs: 300,
  /** The lease of an idle VM is stretched up to this. */
  idleLeaseMs: 160,
  /** The same for a lightly used one. */
  lightLeaseMs: 80,
  /** A member that shows no sign of life for so many reports is silent: it counts for nothing. */
  silentReports: 5,
  /** A backup keeps a halted guest for so many reports, and a new primary announces no loss of protection for as many. */
  settleReports: 20,
  /** A guest that is to shut down gets the power button again: it may have been booting. */
  powerButtonMs: 3_000,
  /** A guest that still runs so long after Falcon pressed its power button has ignored that. */
  powerButtonReasonMs: 3_600_000,
  /** The agent is asked less often, since each request starts a program in the guest. */
  agentShutdownMs: 30_000,
  /** How long a change of the cluster record may take to reach a majority. */
  recordChangeMs: 10_000,
  /** Up to this `log.ringBytes`, a replica keeps rings for `nodesMax` members, so that members can be added while it runs. */
  spareRingMaxBytes: 32 * 1024 * 1024,
  /** How long `falcon recover` waits for the survivor to lead and to settle what the VM continues from. */
  recoverMs: 20_000,
  /** A stopping replica gives its last report so long to leave. */
  farewellMs: 20,
  /** How long a planned leadership transfer tries to bring its target in sync. */
  handoverSyncMs: 15_000,
  /** Of a planned transfer that was abandoned soon after it began. */
  handoverRetries: 4,
  handoverRetryMs: 1000,
  /** Primaries that a disk's lineage remembers. A member that has missed more compares its whole disks. */
  diskBranchesMax: 24,
  /** Generations are kept for so many parts of the disks, and for so many of the extents that were written last. */
  diskStampCells: 32 * 1024,
  diskStampsExact: 16 * 1024,
  /** A running replica stores its generations so often. A region of a disk is recorded as being written for so long. */
  diskHistoryEveryMs: 30_000,
  diskIntentTermMs: 60_000,
  /** Extents of 1 MiB by which a disk is recognised after a clean stop. */
  diskSampleExtents: 16,
  /** Pages by which a block device is recognised after a crash: so many are recorded, and it must hold one of the newest. */
  deviceSamplesMax: 64,
  deviceSamplesJudged: 8,
  /** Extents of 1 MiB in which those pages are looked for, and among how many of the last written they are chosen. */
  deviceExtentsWatched: 8,
  deviceExtentsListed: 4096,
  /** A replica rewrites the note on its disks so often. An image that changed so much later was not written by its guest. */
  diskNoteEveryMs: 10_000,
  diskForeignAfterMs: 60_000,
  /** The same for the pulse, which shows more exactly when a process died while its host stayed up. */
  diskPulseMs: 500,
  diskPulseSlackMs: 3_000,
  /** A backup that protection rests on waits so long, when it is stopped, for another to take its place. */
  drainMs: 2_000,
  /** A primary changes its machine after its backups, or after this time. Less than `releaseAloneMs`. */
  machineChangeWaitMs: 700,
  /** A primary restarts for a hot-plug once its backups have, or after this time. */
  hotPlugWaitMs: 3_000,
  /** A command waits so long for all members to have a change, and for the guest to use a new device. */
  machineChangeMs: 120_000,
  deviceProbeMs: 10_000,
  /** For the estimate that a command prints before a hot-plug. The rate is that of a 1 Gb/s link. */
  hotPlugPauseMs: 5_000,
  hotPlugResyncMiBPerSecond: 100,
  /** Of the file name that the cluster record keeps for a CD-ROM image. */
  mediumLabelMaxChars: 100,
  /** A replica whose guest has so much of the log still to take lets others stand for election first. */
  guestLateEntries: 1024,
  /** A peer that is connected but sends no report for so long gets a new connection. */
  mailSilenceMs: 5_000,
  /** How long a backup waits for the primary's verdict. */
  verdictRelayMs: 1_000,
  /**
   * A replica whose tap receives nothing for this long, while other taps receive some frames, is cut off from
   * the VM's network.
   */
  lanSilentMs: 1_000,
  lanFramesMin: 3,
  /** How long a first primary waits for members that have not reported before it boots guests. */
  firstBootWaitMs: 3_000,
  /** A libvirt domain, an OVF descriptor or its manifest. */
  importDocumentMaxBytes: 1024 * 1024,
  importXmlMaxDepth: 32,
  importXmlTagMaxChars: 8192,
  /** libvirt's own parser allows so many levels. */
  domainXmlMaxDepth: 256,
  xmlElementsMax: 32_768,
  /** A cloud-init seed: the largest user data and keys, and the file system around them. */
  seedMaxBytes: 4 * 1024 * 1024,
  /** PyYAML needs about 300 MiB for the largest user data. */
  userDataMemoryBytes: 512 * 1024 * 1024,
  proxmoxKeysMax: 1024,
  /** tar and `qemu-img info` allocate whatever a header announces. */
  tarMemoryBytes: 256 * 1024 * 1024,
  imageInfoMemoryBytes: 1024 * 1024 * 1024,
  /** Archives and compressed files inside each other: a compressed disk in an OVA in a zip file takes three. */
  importLayersMax: 4,
  importMembersMax: 256,
  importListingMaxBytes: 4 * 1024 * 1024,
  importBackingFilesMax: 64,
  importDiskMaxBytes: 64 * 1024 ** 4,
  /** Unpacking stops when less than this is free. */
  importReserveBytes: 256 * 1024 * 1024,
  /** The vCPUs, disks and NICs of a guest. */
  guestCpusMax: 64,
  guestDisksMax: 8,
  guestCardsMax: 8,
  /** The description of a VM's devices in the cluster record. A hello holds two. */
  shapeMaxBytes: 4 * 1024,
  guestCdromsMax: 4,
  /** Names of removed disks that are kept from being used again. They count towards `shapeMaxBytes`. */
  removedDisksMax: 32,
  /** ATA and virtio-blk have room for no more. */
  diskSerialMaxChars: 20,
  /** A replaced image that begins with so many zeros is blank. */
  diskBlankBytes: 64 * 1024 * 1024,
  /** A revert or an update of a standby sends a host this much at a time. */
  diskUpdateBatchBytes: 8 * 1024 * 1024,
  /** The room that it needs beyond its data, for its records and for what the guest writes until it is off. */
  diskUpdateSlackBytes: 32 * 1024 * 1024,
  /** It abandons a host that takes longer for a step, or applies its writes more slowly. */
  diskSessionCallMs: 300_000,
  diskUpdateMinBytesPerMs: 1024,
  /** A revert compresses this many clusters to estimate the room that a point needs. */
  revertSampleClusters: 1024,
  /** A snapshot into the VM's own directory is aborted when less is free there. */
  ownRepositoryReserveBytes: 512 * 1024 * 1024,
  /** How often a daemon looks whether its snapshots or its peers have changed. */
  snapshotLookMs: 2_000,
  /** An exchange of snapshots that has failed is repeated after this time, which doubles up to the next. */
  snapshotRetryMs: 10_000,
  snapshotSyncEveryMs: 3_600_000,
  /** It includes the start of the peer's process. */
  snapshotHandshakeMs: 30_000,
  snapshotIndexWaitMs: 30_000,
  /** How soon a copy tries a repository again to which another backup was writing. */
  snapshotBusyMs: 2_000,
  /** The cluster record keeps so many repositories of earlier schedules. */
  formerRepositoriesMax: 32,
  /** A snapshot or a revert waits so long for a scheduled backup that is running. */
  scheduledBackupWaitMs: 600_000,
  /** How often a standby looks for a new point, and how soon it repeats an update that has failed. */
  standbyPollMs: 5_000,
  standbyRetryMs: 30_000,
  /** A standby reports to its repository so often. One that is silent for so long has stopped following. */
  standbyReportMs: 20_000,
  standbySilentMs: 90_000,
  /** A repository remembers so many standbys. */
  standbysMax: 16,
  /** A start waits so long to learn from the repository whether another site has replaced the cluster. */
  replacedCheckMs: 6_000,
  /** A member asks that again before it serves, if the cluster has had no primary for so long. */
  leaderlessMs: 5_000,
  /** A primary reads its repository's owner so often, and after a failure at first so soon. It looks at the time so often. */
  ownerCheckMs: 15_000,
  ownerRetryMs: 2_000,
  ownerTickMs: 1_000,
  /** The other servers read it so often, in case the primary cannot. */
  ownerBackupCheckMs: 60_000,
  /** A repository that has not reported its state after so long is unreachable. */
  repositoryAnswerMs: 30_000,
  /** A caller that polls waits so long instead. Each request that it abandons on hung storage leaves a process there. */
  repositoryHangMs: 900_000,
  /** A change of that state waits so long for another. */
  repositoryStateLockMs: 10_000,
  /** The most days, and weeks, of a retention. */
  retentionMax: 999,
  /** How often a guest's agent is asked whether it answers, and then whether it is frozen. */
  agentPingMs: 1_000,
  /** A freeze waits so long for an agent that has never responded to this host. */
  agentFirstAnswerMs: 10_000,
  /** How long a guest may take to flush and freeze its file systems, and how long they stay frozen at most. */
  agentFreezeMs: 30_000,
  agentFrozenMs: 5_000,
  /** The part of that time which is left to the agent for the thaw. */
  agentThawMs: 500,
  /** How often a thaw that fails is repeated if the agent does not report whether the guest is frozen. */
  agentBlindThaws: 5,
  /** An agent that has been silent for so long has its parser reset. */
  agentResetMs: 3_000,
  /** How long an operator's request may take by default, and how large it and any reply may be. */
  agentRequestMs: 30_000,
  agentRequestMaxBytes: 64 * 1024,
  agentReplyMaxBytes: 256 * 1024,
  /** How often the agent is asked for the guest's addresses, and how much of its reply is kept. */
  agentAddressesMs: 15_000,
  agentAddressesMax: 16,
  agentInterfaceMaxChars: 32,
  /** How often the primary samples its guest's counters, and for how long it reports a sample. */
  usageSampleMs: 2_000,
  usageStaleMs: 10_000,
  /** How long a guest stays paused after a disk error before the request is retried. */
  diskRetryMs: 1_000,
  /** How long the server of a backup's image may take to start, and to end. */
  backupServerMs: 5_000,
  /** A snapshot leaves this much room for the log and the guest's disks, and is aborted after so long without progress. */
  snapshotReserveMiB: 256,
  snapshotStuckMs: 300_000,
  /** How often the daemon looks for a snapshot, and how often it checks one. */
  snapshotSearchMs: 1_000,
  snapshotGuardMs: 50,
  /** How often a backup checks its source, and releases what it has read from its snapshot. */
  snapshotReleaseMs: 250,
  /** Of the ranges of a disk that a backup skips, so many are released before it reads. Each takes a monitor command. */
  snapshotGapsMax: 32 * 1024,
  /** A running backup waits so long for a reply of a busy daemon or QEMU. */
  backupReplyMs: 60_000,
  /** For this long no resync overwrites disks that are being backed up, unless the backup renews its request. */
  backupKeepMs: 5_000,
  /** A repository disconnects a sender that is silent for so long, since its host may have died. */
  backupSilenceMs: 300_000,
  /** A scheduled backup that reports nothing for so long hangs. One that ignores its abort for so long is killed. */
  backupHangMs: 1_800_000,
  backupAbortMs: 10_000,
  /** Processes that check a target at the same time. */
  backupChecksMax: 4,
  /** By so much the clocks of a VM's hosts and of its repository may differ. */
  backupClockSkewMs: 3_600_000,
  /** Retention keeps the backup points of the last day, up to so many. */
  backupRecentPoints: 96,
  /** A closed repository keeps all points for an hour, and so many of each hour for a day. */
  backupClosedPointsPerHour: 4,
  /** Each of its rules keeps up to so many more points that follow a jump of the clock. */
  backupJumpsKept: 8,
  /** After so many similar gaps between points, the next one is no jump. */
  backupSimilarGaps: 3,
  /** A backing chain has at most so many images. Then a backup is full again. */
  backupChainMax: 200,
  /** In a chain of so many images all expired points are merged, since that costs less than a full backup. */
  backupChainCrowded: 195,
  /** So many expired points in a row are merged, whatever their dates. */
  backupExpiredLayersMax: 32,
  /** On a target that is filling up, the full image is rewritten for changes of this share of its size. */
  backupEarlyMergeShare: 1 / 8,
  /** On a full target, an expired image is trimmed if that frees this share of it. Its manifest has room for so many holes. */
  backupTrimShareMin: 1 / 64,
  backupHolesMax: 2048,
  /** A schedule verifies each file about so often. One backup reads at least so much for that, and at most this share. */
  backupVerifyEveryMs: 30 * 86_400_000,
  backupVerifyMinBytes: 256 * 1024 * 1024,
  backupVerifyShareMax: 1 / 4,
  /** A process keeps so many manifests parsed. */
  backupManifestsCached: 16_384,
  /** A point's record of checksums is void if it is larger. */
  backupChecksMaxBytes: 4 * 1024 * 1024,
  /** A larger history of a point's disks counts as damaged, so the next backup is a full one. */
  backupHistoryMaxBytes: 128 * 1024 * 1024,
  /** So many chunks of 1 MiB are requested ahead over a link, which covers its round trip. A receiver holds up to so many. */
  backupChunksAhead: 32,
  backupChunksAheadMax: 64,
  /** The rate limit makes up for a pause of at most this length. */
  backupBurstMs: 250,
  /** A salvage prints so many doubtful ranges of a disk. Its report has all. */
  salvageRangesShown: 8,
  /** A primary looks at the backup schedule so often, and repeats a backup that has failed after so long at most. */
  schedulePollMs: 5_000,
  scheduleRetryMs: 300_000,
  /** The cluster record keeps so many warnings of a backup. */
  scheduleWarningsMax: 3,
  scheduleEveryMinMs: 60_000,
  scheduleEveryMaxMs: 366 * 86_400_000,
  /** How long a kernel may take to print its first output, in the test of whether KVM can run it. */
  acceleratorSilenceMs: 5_000,
  /** How long a guest that starts waits for room for its memory, and how often it looks. */
  guestMemoryWaitMs: 2_000,
  guestMemoryRetryMs: 100,
  /** How long input waits for a member that has not reported, and a boot for the disks that served last. */
  rebootWaitMs: 10_000,
  /** How long a boot waits for a member that may have an in-sync guest, while its host shows none. */
  silentMemberWaitMs: 60_000,
  /** Between two instructions of a daemon to its beacon, and between two signals of the beacon. */
  beaconMs: 1_000,
  /** Between two boots when guests end soon after each: doubles from the first to the second. */
  bootAgainMinMs: 2_000,
  bootAgainMaxMs: 60_000,
  /** How long `falcon up` waits for the initial sync of the other members' guests. */
  fillWaitMs: 60_000,
  /**
   * A resynced guest's clock is set this far ahead of its source's, to cover unmeasured delays, so that
   * clients never see time go back.
   */
  guestClockAheadMs: 10,
  guestStopMs: 2_000,
  /** A killed QEMU gives its memory back before it ends. */
  guestKillMs: 30_000,
  guestEndLookMs: 10,
  /** A command reports a failed start after so many attempts of the unit, which keeps trying. */
  unitStartsAwaited: 5,
  /** A QEMU that has outlived its daemon passes its descriptors within this time, or counts as silent. */
  orphanAnswerMs: 1_000,
  orphanFilesMaxBytes: 1 << 17,
  /** How often an adopted QEMU and its swtpm, which are no children of the daemon, are looked for. */
  orphanLookMs: 250,
  /** For QEMU to print its version under Landlock. */
  confinementProbeMs: 30_000,
  /** Of a device state, a dirty log or a screenshot. QEMU loads no larger state. */
  qemuFileMaxBytes: 256 << 20,
  /** How long output waits for another backup after the failure of the last one in sync, and between two tries. */
  releaseAloneMs: 1_000,
  releaseRetryMs: 100,
  /** With `compared` output: how long a member may take to produce the same output as the primary's guest. */
  comparedLateMs: 300,
  /** The same for one whose connection is gone. */
  comparedAwayMs: 20,
  /**
   * A change of lease times or durability is resent and proposed again at this interval, and aborted if a
   * member has not applied it in time.
   */
  safetyRetryMs: 100,
  safetyChangeMs: 10_000,
  safetyToldMs: 2_000,
  /** How long a planned transfer that its primary has aborted waits to learn the next primary. */
  handoverOutcomeMs: 10_000,

  // readiness, and adaptive failure detection
  qemuPingMs: 500,
  /** The defaults of `guard.hangMs` and `guard.volumeHangMs`. */
  qemuHangMs: 3_000,
  volumeHangMs: 7_000,
  volumeProbeMs: 2_000,
  /** A passive backup loads its checkpoint so often. */
  checkpointTestMs: 5_000,
  /** A member whose log lags by so much, beyond the time of its fsyncs, does not count as a voter. */
  voteLagMs: 1_000,
  /** An entry waits for the fsync that is under way and for its own, and two more when a segment begins. */
  fsyncsPerEntry: 4,
  /** A log that has not grown for so long gets an empty entry, which shows that the members still store entries. */
  idleEntryMs: 5_000,
  /** A volume counts as full below this: a checkpoint's journal and the replica's records need room. */
  volumeReserveBytes: 8 * 1024 * 1024,
  lanProbeMs: 250,
  /** Beacons, or a member's reports, that are missing for so long indicate a dead link. */
  linkSilentMs: 2_000,
  /** The lease is stretched up to this; a long `timing.leaseMs` further (consensus/adaptive-lease.ts). */
  leaseCeilingMs: 640,
  /** A deposed primary that is back within so long was a false alarm. */
  falseAlarmMs: 3_000,
  /** A stretched lease is halved after so long without a close call. */
  leaseCalmMs: 300_000,
  /** `falcon health` reports so many unplanned elections within so long. */
  electionsRepeated: 3,
  electionsWindowMs: 900_000,
  /** The last sync of the disks may take so long before a boot, and so long when the VM stays off. */
  lastSyncMs: 10_000,
  lastSyncOffMs: 120_000,
  /** The in-sync entry is repeated after so many entries, so that the log before it can be released. */
  setRenewalEntries: 16 * 1024,
  /** And so often within one segment: on a full volume, the one before must be reusable when this one ends. */
  setRenewalsPerSegment: 4,

  // a crowded host
  /** Run delays are sampled so often while something is late, and so often otherwise. */
  cpuSampleMs: 500,
  cpuIdleSampleMs: 5_000,
  /** A thread is starved if it waits so many times as long as it runs. One that merely shares a CPU is not. */
  starvedWaitsPerRun: 3,
  /** A thread that is starved for so much of the time shows a shortage. It is reported after so long, and over after so long. */
  cpuShortagePercent: 50,
  cpuShortageMs: 3_000,
  cpuCalmMs: 5_000,
  /** Takes the place of `tickMs` during a shortage. */
  shortageTickMs: 20,
  /** A ticket for a resync turn is posted so often, and expires so long after its daemon has died or hung. */
  ticketPostMs: 200,
  ticketLifeMs: 3_000,
  /** The resync of a member that had no primary for so long takes a turn. */
  turnAwayMs: 2_000,
  /** Other VMs wait at most so long for a failover, for a resync that does not start, and for one that runs. */
  turnFailoverMs: 10_000,
  turnUnusedMs: 5_000,
  turnMaxMs: 300_000,

  // slow storage and slow links
  /** Deadlines allow for fsyncs from the first duration up to the second. A longer one is a stall. */
  fsyncAllowedMinMs: 10,
  fsyncAllowedMaxMs: 2_500,
  /** `falcon health` names storage and links that stay slower than this. */
  fsyncSlowMs: 50,
  roundTripSlowMs: 20,
  /** Between two attempts to store a vote or a record: doubles from the first to the second. */
  storeRetryMinMs: 100,
  storeRetryMaxMs: 2_000,
  /** Of Node.js, for file operations. Each file that is written may hold one, and a vote must not wait for them. */
  storageThreads: 16,
  /** Lines that wait for a log file's volume. Further ones are dropped. */
  logBacklogMaxBytes: 1024 * 1024,

  // the guard
  /**
   * A guest's fault is reported to the others at this interval, and they have the grace period to report the
   * same.
   */
  guardTellMs: 100,
  guardGraceMs: 500,
  /**
   * A guest that has owed a response for this long is not a resync's source, until it responds or the guard
   * has had time to judge it.
   */
  guestMuteMs: 500,
  guestMuteMaxMs: 10_000,
  /** A host counts as healthy again this long after its last fault. */
  guardForgetMs: 600_000,
  guardProbeAnswerMaxBytes: 4096,
  guardNotifyMs: 30_000,
  /** The polling interval of counters that raise no event. */
  countersMs: 60_000,
  eventsFileMaxBytes: 1024 * 1024,
  eventsToldMax: 1000,
  eventsKeptMax: 16_000,
  /** A kind of resync that repeats is journaled at most so often. */
  eventsRepeatMs: 60_000,
  coresKept: 2,
  /** A daemon of release 0.4.0 takes so long to dump a frozen guest when it stops. */
  coreAtStopMs: 30_000,
  /** A core is as large as the guest's memory. */
  adminDumpMs: 3_600_000,

  // side jobs
  /** Milliseconds of the event loop for each job. A preemption counts as work, hence the cap on the wait. */
  jobTime: { perSecond: 50, burst: 10, waitMaxMs: 250 },
  /** The same for admin requests, console clients and guard.notify. */
  operatorJobTime: { perSecond: 200, burst: 20, waitMaxMs: 100 },
  /** Charged for each call: the system calls around it cannot be measured. */
  jobWakeUpMs: 0.1,
  jobStepMs: 60_000,
  /** Each may occupy one of libuv's four threads. */
  jobHungStepsMax: 2,
  /** The wait before a restart doubles from the first to the second, and is reset when a job has run for the third. */
  jobBackOffMinMs: 1_000,
  jobBackOffMaxMs: 60_000,
  jobStableMs: 300_000,
  notifyRunningMax: 8,
  notifyWaitingMax: 64,
  /** A state that has flapped is stable after so long. Until then it is summarised at this interval. */
  notifyStableMs: 60_000,
  notifySummaryMs: 600_000,
  notifyTickMs: 2_000,
  /** From each of the kernel's sources, and the pause of one that has more. The rate leaves time for the job's periodic step. */
  kernelMessages: { perSecond: 300, burst: 8192, waitMaxMs: 10 },
  kernelFloodPauseMs: 1_000,
  /** While the host watch is over its budget, it passes on one error of each kind in this time. */
  kernelStormGapMs: 1_000,
  /** Input from the agent or readiness port. */
  guestPortBytes: { perSecond: 32 * 1024, burst: 32 * 1024, waitMaxMs: 1_000 },
  guestPortPieceBytes: 512,
  /** Requests that the agent's socket has not taken. */
  agentBacklogMaxBytes: 1024,
  /** Written to console.log, and to qemu.log. */
  guestLogBytes: { perSecond: 256 * 1024, burst: 1024 * 1024, waitMaxMs: 1_000 },
  /** Beyond this rate QMP is read in batches. The wait is short, since replies queue behind events. */
  qmpEventBytes: { perSecond: 128 * 1024, burst: 64 * 1024, waitMaxMs: 2 },

  // metrics
  /** The event loop takes at most one sample in this time, however often it is scraped. */
  metricsSampleMs: 500,
  metricsRequestMs: 5_000,
  metricsRetryMs: 30_000,
  metricsConnectionsMax: 16,
  metricsHeapMiB: 64,

  // leader placement
  placementEveryMs: 1_000,
  /** A member whose last offer is older is no candidate. */
  placementOfferMs: 3_500,

  // the live page and its API
  uiPollMs: 1_000,
  /** A poll waits so long for a host. */
  uiHostMs: 3_000,
  /** A status this old is reported as unknown. */
  uiStaleMs: 8_000,
  uiEventsKept: 200,
  uiLatencyPointsKept: 300,
  uiUsagePointsKept: 150,
  uiIsoImagesKept: 200,
  /** A host that has denied ssh is not tried again for so long: its sshd would ban this one. */
  uiDeniedSshMs: 60_000,
  /** Backup points are listed again after so long, and a listing may take as long. */
  uiBackupListMs: 30_000,
  uiBackupListMaxBytes: 64 * 1024 * 1024,
  uiBackupPointsKept: 500,
  uiMaxConnections: 256,
  /** For a request to arrive. */
  uiRequestMs: 10_000,
  uiBodyMaxBytes: 64 * 1024,
  uiConsoleKeptBytes: 64 * 1024,
  /** A console that nobody has read for so long is detached. */
  uiConsoleIdleMs: 10_000,

  // the checkpoint stream
  /** Heartbeats can queue behind so much on a connection. */
  streamRingBytes: 2 ** 20,
  /** A backup with a longer lag leaves the in-sync set (src/backups/lag.ts). */
  streamLateMs: 20,
  /** It returns when it has kept up for so long, or at once if it is needed. */
  streamReturnMs: 1_000,
  /** An active backup is repaired if output has waited so long for its guest: before it counts as slow. */
  repairLateMs: 250,
  /** One checkpoint carries at most one part in so many of the guest's memory, within these limits. */
  stagingParts: 16,
  stagingMinMiB: 16,
  stagingMaxMiB: 256,
  /** Beyond that, for the disk requests that a stalled guest has queued, and what it dirtied unnoticed. */
  stagingOvershootMiB: 1024,

  // moving a guest from and to libvirt
  /** The guest is paused while these looks are made. */
  handoverLookMs: 5,
  /** For one request to libvirt, and for a step that should take a moment. */
  libvirtRequestMs: 60_000,
  /** `protect --check` samples so many seconds of a domain's load, and waits so long for the result of each. */
  loadSamples: 3,
  loadSampleMs: 30_000,
  /** `protect` waits so long for the guest to answer for a given address, and searches so long for an unknown one. */
  guestAnswerMs: 3000,
  guestSearchMs: 10_000,
  /** Addresses of the host's networks that the guest is asked for. A power of two. */
  guestCandidatesMax: 4096,
  /** ARP probes for each `pollMs`, well below a tap's queue, and the least time until they are repeated. */
  guestProbeBatch: 128,
  guestProbeRepeatMs: 1000,

  // state transfer
  transferOfferRetryMs: 100,
  /** A target may have to start its guest's process first. */
  transferOfferWaitMs: 30_000,
  transferProgressWaitMs: 20_000,
  /** A round may take as long as all of the memory takes at this speed, beside that: a slow network is no end. */
  transferSlowestBytesPerMs: 20_000,
  /** The longest time for which a session stops the input of the source's guest. */
  transferPauseMaxMs: 2_000,
  transferConfirmWaitMs: 20_000,
  transferBackOffMinMs: 500,
  transferBackOffMaxMs: 30_000,
  transferHealEveryMs: 3_000,
  /** 1 MiB: about what is digested, compared and moved in a millisecond. */
  transferSettledPages: 256,
  /** What it costs to resync another backup instead, beyond its pages. */
  transferSwitchMs: 80,
  transferRoundsMax: 8,
  /**
   * A command waits for a resync during so many rounds. A spare backup's initial sync may continue after
   * them.
   */
  syncRoundsAwaited: 16,
  /** 64 MiB, which are copied in some 20 ms. */
  transferCopiedPages: 16_384,
  /** So much of the disks is compared between two checkpoints that output waits for. */
  transferSliceMiB: 256,
  /** A backup whose checkpoints fail, or go unanswered, for so long has failed. */
  transferFailingMs: 5_000,
  transferRecordsMax: 64,
  statusSyncsMax: 8,
  /** How long an operator's command waits for a resync. */
  adminSyncMs: 120_000,
  /**
   * Each step (waiting for a transfer, opening, offering, waiting for the log, comparing) times out after
   * transferProgressWaitMs.
   */
  adminVerifyMs: 120_000,
  /** A scrub begins this long after the last complete one began, and the first one this long after a server's first start. */
  scrubEveryMs: 28 * 24 * 3_600_000,
  scrubFirstAfterMs: 3_600_000,
  /** In the background a server reads at this rate, or as fast as it must to finish in `scrubLongestMs`. */
  scrubMiBPerSecond: 4,
  scrubLongestMs: 7 * 24 * 3_600_000,
  /** A scrub that has not completed this long after it was due is overdue. */
  scrubOverdueMs: 10 * 24 * 3_600_000,
  /** Their digests and records fit a small control message. */
  scrubBatchExtents: 128,
  /** Extents whose digests do not agree are examined together: once there are so many, or after this time. */
  scrubSuspectsMax: 64,
  scrubExamineEveryMs: 600_000,
  /** A page that differs in so many reads is damaged, even if the guest has written beside it during each. */
  scrubReadsMax: 30,
  scrubRereadMs: 200,
  /** After so many failed repairs, the disks are recorded as different. */
  scrubRepairTries: 5,
  scrubRepairRetryMs: 30_000,
  scrubPlacesListed: 8,
  /** How often a scrub that waits looks again, how often if an operator waits too, and how often a question is repeated. */
  scrubLookMs: 5000,
  scrubPollMs: 50,
  scrubRepeatMs: 1000,
  /** An operator's scrub that makes no progress for this long continues in the background. */
  scrubAwaitedMs: 60_000,
  /** Disks may be large. A session that makes no progress is aborted much earlier. */
  adminDisksMs: 24 * 3_600_000,

  // QEMU
  /** From the start of QEMU until its monitor answers; QEMU itself waits for falcond for five seconds. */
  qmpGreetingMs: 15_000,
  qmpRequestMs: 10_000,
  /** One line of an answer or an event. */
  qmpLineMaxBytes: 1024 * 1024,
  /** Requests that are not answered yet. */
  qmpPendingMaxRequests: 64,
  /** An audit slows the guest down, so it ends by itself. */
  auditMaxCheckpoints: 1_000,

  // CPU models
  cpuModelMaxChars: 1024,
  /** For each answer of a QEMU that is asked about CPUs. */
  cpuProbeMs: 30_000,
  cpuProbeRetryMs: 30_000,
  guestPageBytes: 4096,
  /** Behind the guest's memory in its file, not seen by QEMU. */
  ramTrailerBytes: 4096,
  consoleLogMaxBytes: 4 * 1024 * 1024,
  consoleClientsMax: 8,
  consoleLineMaxBytes: 4096,
  /** A client that attaches gets so much of the serial port's earlier output. */
  consoleReplayBytes: 4096,
  /** Serial input is offered to the UART in pieces of this size. */
  consoleInputBytes: 64,
  /** Output that a client has not read, or that waits for a checkpoint. */
  consoleBacklogMaxBytes: 32 * 1024 * 1024,
  /** The memory that a chunk of it takes beside its bytes. */
  consoleChunkOverheadBytes: 512,
  /** A console waits so long for a guest to attach to at first, and without a limit afterwards. */
  consoleAttachMs: 5_000,
  vncKeyDelayMs: 10,
  vncTextMaxBytes: 1024 * 1024,
  vncUpdateMaxBytes: 32 * 1024 * 1024,
  // comparing outputs
  /** Checks whose verdicts a replica keeps, and checks that it has proposed and not seen come back. */
  outputChecksKept: 256,
  outputProposedMax: 64,
  /** The first half of them are the first that were seen. */
  outputDivergencesKept: 32,
  outputShownBytes: 64,
  outputReportMs: 20,
  /** A report that was not acknowledged is sent again. */
  outputReportRetryMs: 500,
  outputReportsPerTick: 8,
  /**
   * A primary whose output is contradicted again this soon after such a handover keeps leading, since the
   * other guests are no better.
   */
  outputHandOverAgainMs: 30_000,
  /** The minimum and maximum delay between two resyncs of a member that diverges repeatedly. */
  outputHealWaitMinMs: 500,
  outputHealWaitMaxMs: 10_000,
  /** After this long without a divergence, the next one is resynced at once. */
  outputHealCalmMs: 60_000,
  outputMasksMax: 4,
  outputMaskStartMaxBytes: 64,
  outputMaskMaxBytes: 4096,

  // the data plane
  logEntriesMax: 256 * 1024,
  inflightEntriesMax: 16 * 1024,

  // the manager of a fleet
  fleetTickMs: 100,
  /** What was proposed and has not come through the log by then is proposed again. */
  fleetProposalMs: 2_000,
  /** A snapshot is an entry as well, and is written when so much has been written since the last one. */
  snapshotEveryBytes: 4 * 1024 * 1024,
  snapshotPartBytes: 100 * 1024,
  /** The size of a log entry without its payload. */
  entryHeadBytes: 48,
  /** Findings in one entry, and those that wait for one. */
  findingsPerEntry: 200,
  findingsMax: 20_000,
  /** How often a VM is asked who serves it, and how long for an answer. */
  vmLookMs: 1_000,
  vmLookTimeoutMs: 5_000,
  /** Of VMs of which nothing bad is known. */
  vmLooksPerSecond: 1_000,
  /** A replica that resyncs for less than this does not count as missing. */
  vmFillingMs: 5_000,
  /** Neighbours that are asked for a suspect host. */
  neighboursAsked: 5,
  /** A BMC may still execute the previous primary's request, so the next primary waits. */
  powerPatienceMs: 5_000,
  powerPollMs: 500,
  /** A replica that has been silent for this long is unreachable, whatever the state of its connections. */
  replicaSilentMs: 2_000,
  /** How long a BMC has to answer before its host is added. */
  powerTryMs: 30_000,
  powerTryAttempts: 3,
  bmcBackOffMaxMs: 30_000,
  /** After so many refused resets in a row the host is fenced instead. */
  resetRefusalsMax: 3,
  /** Each reset without a response may have interrupted a boot. */
  resetsUnconfirmedMax: 2,
  redfishRequestMs: 20_000,
  redfishResponseMaxBytes: 1024 * 1024,
  redfishRedirectsMax: 5,
  redfishPagesMax: 64,
  /** ipmitool's wait for one datagram, at first and after a failure. Whole seconds. */
  ipmiResponseMs: 2_000,
  ipmiSlowResponseMs: 4_000,
  ipmiTransmissions: 3,
  /** The interval of heartbeats on shared storage, and how long an observer waits for the next one. */
  aliveEveryMs: 500,
  aliveLookMs: 1_200,
  /** A system that has not answered on the network by then does not. */
  neighbourAnswerMs: 1_000,
  /** Creating a replica on another host, excluding its initial sync. */
  memberMoveMs: 300_000,
  /** Tasks of one kind: at once, and waiting. */
  healthLane: { most: 50, waiting: 5_000 },
  activityLane: { most: 25, waiting: 2_500 },
  powerLane: { most: 25, waiting: 2_500 },
  vmLane: { most: 25, waiting: 5_000 },
  moveLane: { most: 50, waiting: 5_000 },

  // starting and stopping
  /** `falcon up` waits this long for members that may have the last consistent guest, and then reports that. */
  guestWaitSaidMs: 15_000,
  /** A start waits so long for another one of the same cluster, which may make hosts and start all daemons. */
  launchLockWaitMs: 180_000,
  /** From the start of a daemon until its admin socket answers. A first start takes about twenty fsyncs. */
  daemonStartMs: 90_000,
  /** From then until there is a primary, beside what the guest may take to boot. */
  primaryWaitMs: 60_000,
  /** The default of `falcon down --timeout`: twice the 90 s that systemd gives a unit to stop. */
  guestShutdownMs: 180_000,
  shutdownWaitMs: 6_000,
  /** Hosts that shut down together learn of each other within this time. */
  departureSettleMs: 2_000,
  /** A departing member waits so long for a missing member, or for a resync that makes no progress. */
  departureGraceMs: 30_000,
  /** And so long for one that does. The unit's TimeoutStopSec covers this, the guest's shutdown and the last sync. */
  departureMaxMs: 900_000,
  /** And so long for a primary. */
  departureElectionMs: 3_000,
  /** A primary repeats failed handovers for so long before it exits, and leaves the VM to a failover. */
  departureHandoverMs: 5_000,
  departurePollMs: 250,
  departureLapseMs: 10_000,
  /** The taps are compared with the configuration so often, and soon after each change of a link. */
  tapLookMs: 5_000,
  tapSettleMs: 200,
  tapRestoreMs: 1_000,
  /** For a bridge port. STP blocks a new one for twice the forward delay, which is at most 30 s. */
  forwardingWaitMs: 65_000,
  /** The record of the guest's addresses is written and read so often, if it has changed. */
  lanRecordMs: 500,
  lanAddressesMax: 1_024,
  /** Tracking entries expire so long after the VM has left. TCP keepalive, every two hours, renews those in use. */
  staleConnectionSeconds: 3 * 3_600,
  /** Of the test whether a member's port can be reached: one connection, and the whole test. */
  portDialMs: 3_000,
  portListenMs: 30_000,
  terminateWaitMs: 3_000,
  killWaitMs: 3_000,
  /** The shortest interval of the requests of `falcon selftest`, and how long a host waits for a reply. */
  selftestRequestMs: 5,
  selftestReplyMs: 20_000,
  selftestSampleMs: 1_500,
  /** Each has twice the dirty rate of the one before. A rate is not sustained if replies take so much longer. */
  selftestRampSteps: 7,
  selftestSlowerMs: 100,
  /** Checkpoints on each host. */
  selftestAudits: 20,
  /** What the guest's clock may gain or lose in a leadership transfer and a failover. */
  selftestClockMs: 500,
  /** Memory that the guest writes in a second. */
  selftestDirtyMinBytes: 256 * 1024,
  selftestDirtyMaxMiB: 8192,
  selftestLimitMaxMs: 3_600_000,
  /** So long after the time limit, a host removes the test VM by itself. */
  selftestExpiryMs: 120_000,
  /** Memory that a host must have available for each replica, beside its guest's. */
  selftestDaemonMiB: 256,
  pollMs: 50,
  statusWatchMs: 1_000,
  progressMs: 2_000,
  /** Progress is drawn so often on a terminal. Elsewhere the time between two lines doubles up to the second. */
  progressDrawMs: 200,
  progressGapMaxMs: 60_000,
  /** A command that needs the primary waits this long for an election and its failover to end. */
  electionWaitMs: 5_000,
  /** How often a replica looks for limits that its guest has met, and how seldom it repeats the event for one. */
  limitLookMs: 5_000,
  limitQuietMs: 600_000,
  /** Removing large disk images takes a file system long. */
  hostRemoveMs: 600_000,
  hostScriptMs: 60_000,
  daemonLogMaxBytes: 16 * 1024 * 1024,
  /** How much of the end of a daemon's log is read for its last line. */
  logTailMaxBytes: 16 * 1024,
  logLineMaxChars: 400,
} as const;

export type Duration = Extract<keyof typeof defaultBounds, `${string}Ms`>;
export type Durations = Record<Duration, number>;

const inForce: Omit<typeof defaultBounds, Duration> & Durations = { ...defaultBounds };
let overridden: readonly Duration[] = [];

export type Bounds = Readonly<typeof inForce>;
export const bounds: Bounds = inForce;

/** Replaces the overrides of an earlier call. */
export function overrideBounds(overrides: Partial<Durations>): void {
  for (const name of overridden) inForce[name] = defaultBounds[name];
  Object.assign(inForce, overrides);
  overridden = Object.keys(overrides) as Duration[];
  checkRelations();
}

/** How the bounds depend on each other. */
function checkRelations(): void {
  assert(bounds.nodesMax % 2 === 1, 'a cluster has 2f+1 nodes');
  assert(bounds.adminRequestMs < bounds.adminSlowMs, 'a client gives up before it is taken for slow');
  assert(bounds.adminSlowMs < bounds.adminIdleMs);
  assert(
    bounds.missedHostMs > bounds.adminRequestMs + 1000,
    'a host that lives can say that its replica hangs',
  );
  assert(bounds.statusWatchMs < bounds.adminIdleMs, 'a watching client is not idle');
  assert(bounds.uiStaleMs > 2 * bounds.uiHostMs + bounds.uiPollMs, 'one silent host hides no status');
  assert(bounds.pollMs < bounds.progressMs);
  assert(bounds.snapshotPartBytes + 1024 < 128 * 1024, 'an entry of the log has room for a part');
  assert(
    bounds.handoverSyncMs + bounds.handoverOutcomeMs < bounds.adminTransferMs,
    'an operator hears the outcome',
  );
  assert(bounds.safetyChangeMs < bounds.adminTransferMs, 'an operator hears the outcome');
  assert(4 * bounds.guardTellMs < bounds.guardGraceMs, 'a lost mail is repeated in time');
  assert(bounds.descriptorMaxBytes < bounds.bootstrapHelloMaxBytes, 'a descriptor fits a hello');
  assert(bounds.bootstrapRedialMaxMs < bounds.bootstrapSettledMs, 'waiting for a redial is no settling');
  assert(bounds.tickMs < bounds.guestReportMs);
  assert(bounds.bootAgainMinMs <= bounds.bootAgainMaxMs);
  assert(bounds.ramTrailerBytes % bounds.guestPageBytes === 0, 'the trailer is whole pages');
  assert(bounds.inflightEntriesMax < bounds.logEntriesMax, 'what is in flight fits the log in memory');
  assert(bounds.transferOfferRetryMs < bounds.transferOfferWaitMs);
  assert(5 * bounds.transferProgressWaitMs + bounds.transferPauseMaxMs < bounds.adminVerifyMs);
  assert(bounds.transferBackOffMinMs <= bounds.transferBackOffMaxMs);
  assert(bounds.outputDivergencesKept % 2 === 0);
  assert(bounds.outputReportMs < bounds.outputReportRetryMs);
  assert(
    bounds.hostScriptMs + bounds.daemonStartMs < bounds.launchLockWaitMs,
    'one start may wait for another',
  );
  assert(bounds.terminateWaitMs <= bounds.shutdownWaitMs);
  assert(bounds.logLineMaxChars < bounds.logTailMaxBytes);
  assert(bounds.configMaxBytes <= bounds.adminLineMaxBytes, 'a configuration fits an admin message');
}

checkRelations();

// What the parts of a data plane share: its options, what it tells, and the two things of the world
// that it is given.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <utility>
#include <vector>

#include "fabric/fabric.h"
#include "fabric/verbs.h"
#include "log/entry.h"
#include "log/wal.h"
#include "os/clock.h"
#include "plane/gate.h"
#include "plane/output/held_output.h"
#include "plane/replication/commit_timer.h"
#include "plane/transfer/transfer.h"
#include "vm/flows/checks/output_check.h"
#include "vm/flows/flow_table.h"
#include "vm/lan/ingress_pool.h"

namespace falcon {

// When output may leave (output.release), as src/lib/release-mode.ts numbers it.
enum class ReleaseMode : uint8_t { kImmediate, kCompared, kSynchronised };

struct LanProbeOptions {
  uint32_t cluster_id = 0;  // part of the members' MAC addresses
  Nanoseconds interval = 250 * kMillisecond;
  // IPv4, in network order. This host answers for them even without an uplink.
  std::vector<uint32_t> host_addresses;
};

struct PlaneOptions {
  PeerId self = 0;
  size_t members = 1;                 // ids are below it, and all vote, until SetMembers
  size_t spare_members = 0;           // further ids that the region has rings for
  View promised_view = 0;             // from the hard state: nothing below it is accepted
  bool force = true;                  // durability "disk": an acknowledgement means forced
  size_t log_bytes = 64 << 20;        // of the log in memory, a power of two
  size_t log_entries = 1 << 18;       // most entries in memory, a power of two
  size_t ring_bytes = 8 << 20;        // of the inbound entry ring for each peer, a power of two
  size_t inflight_entries = 1 << 14;  // most that wait for commit before the tap is held back
  GateOptions gate;
  FlowOptions flows;
  std::span<std::byte> flow_record;   // of FlowRecordBytes(flows), or empty: see FlowTable::Inherit
  std::vector<std::byte> left_state;  // the last daemon's GuestPort::LeaveGuest, or empty
  IngressPoolOptions pool;
  LanProbeOptions lan_probe;
  bool keep_unproposed = true;  // lan: flood
  bool bypasses_log = false;    // a primary's input may reach its guest without a log entry
  // With flows.compared: what holds for most ports, and for some.
  ReleaseMode release = ReleaseMode::kCompared;
  std::vector<std::pair<uint16_t, ReleaseMode>> release_of_ports;
  size_t held_bytes = 16 << 20;  // of output that waits (flows.synchronised), a power of two
  // The checkpoint stream. Its inbound ring for each peer; 0: this replica takes no part.
  size_t stream_ring_bytes = 0;
  Nanoseconds stream_late = 20 * kMillisecond;    // a longer lag wakes the control plane
  Nanoseconds resync_after = 280 * kMillisecond;  // output has waited as long as for a resync
  Nanoseconds repair_after = 250 * kMillisecond;  // the same for a repair
  Nanoseconds stream_stuck = 5 * kSecond;         // a backup that takes nothing so long is dropped
  Nanoseconds stream_anchor = 5 * kSecond;        // between two generations of the disks
  // Stands between the log and the guest. Only the test addon has one.
  std::function<Frame(Frame)> input_filter;
  // A planted fault: output does not wait until its input is safe. Only the test addon sets it.
  bool trusts_input = false;
  // Another: a passive guest loses the input that is cut from its log.
  bool drops_cut_input = false;
  // Another: no epoch waits for the disks of a backup.
  bool ignores_flushes = false;
  // Another: a repair leaves out the pages that only the backup has written.
  bool ignores_backups_pages = false;
  // Of state transfers; 0: none, and nothing else is done aside.
  int digest_threads = DigesterOptions::kAuto;
  // False leaves inboxes sparse. A simulation makes thousands, and writes little to each.
  bool reserve_inbox = true;
  // Video memory that the device state may hold beyond what every guest's may.
  size_t video_bytes = 0;
  Nanoseconds release_interval = kSecond;  // how often the log on disk is looked at
  // IPv4 of the guest on each card, in network order, for announcements; 0: RARP only.
  std::vector<uint32_t> announced = {0};
};

enum class PlaneRole : uint8_t { kIdle, kLeading, kFollowing };

enum class GuestMode : uint8_t {
  kNone,     // no guest here: frames are stored, not delivered
  kBooting,  // delivery waits
  kRunning,
  kPassive,  // it is paused at a checkpoint, and the frames since are kept for it
};

// A member that output relies on. It has said what its guest's marks tell, and
// has been given all output up to a number with the state of another guest.
struct Relied {
  static constexpr uint64_t kAtCapture = UINT64_MAX;  // as much as the next captured state covers
  PeerId peer = 0;
  Op since = 0;  // the entry as of which its guest is what it is
  uint64_t covered = 0;
  bool repairable = false;  // an active backup that the data plane repairs by itself
};

// Output leaves at once if `alone`, and otherwise when all of `relied` cover it.
struct OutputRule {
  uint64_t number = 0;
  bool alone = false;
  std::vector<Relied> relied;
};

struct PlaneEvent {
  enum class Kind : uint8_t {
    kPromised,      // view; tail in log_tail; at = heartbeat acked at (-1: never),
                    // numbers[0] = its stretch
    kFollowing,     // view
    kLeading,       // view, op = view-start
    kMail,          // peer, op = generation of the connection, bytes
    kControl,       // a committed entry that is no frame: entry_kind, view, op, bytes = payload
    kCaughtUp,      // leader: its guest has taken all input up to view-start
    kGateOpened,    // view, at
    kInputHeld,     // view, op = last
    kSurrendered,   // view
    kStreamBroken,  // peer, op = generation, bytes = "CODE detail": broken, or what it writes
                    // cannot be; reconnect
    kFeedLost,      // peer, view, op = generation, bytes = "CODE detail": the entries that it needs
                    // cannot be read, or are not kept any more
    kFailed,        // the replica must stop: bytes = "CODE detail"
    kCheckDue,      // leader: bytes = length of the payload (4 bytes), payload of an output-check,
                    // what was said before each of its positions
    kVerdicts,      // bytes = VerdictRecords (vm/flows/checks/output_check.h)
    kOutputWaits,   // leader: a backup will not match it (output_commit.h)
    kOverdue,       // ends the deciding thread's sleep (DataPlane::SetIdle); at = since when
    // State transfer; op = session.
    kTransferOpened,    // bytes = length of the first grant (u16), inbox grant, memory grant;
                        // numbers[0] = 1: the guest stays what it is until kTransferArrived
    kTransferRound,     // numbers = figures
    kTransferCaptured,  // source: numbers = the guest's pause, the last output that it covers, its
                        // bytes
    kTransferHeld,      // numbers[0] = op of the vm-sync that delivery stands behind
    kTransferSent,      // all has left
    kTransferProgress,  // source: numbers = pages of disks that were passed, of all
    kTransferArrived,   // numbers = op, boot op, 1 if the disks are applied atomically
    kTransferApplied,   // all pages are in place
    kTransferOutrun,    // the guest that was kept has missed too much: it is none any more
    kTransferInstalled,
    kTransferFailed,  // bytes = "CODE detail"
    kTransferTaken,
    kTransferVerified,  // bytes = VerifyReport, and what is behind it
    // The checkpoint stream.
    kEpochWrote,      // bytes = runs of disk extents of 1 MiB: first and count (u32 each)
    kEpochAnchor,     // numbers = branch, epoch, fed; at: as EpochHistory::Complete
    kEpochFeedEnded,  // peer, bytes = "CODE detail"
    kEpochContinued,  // the passive guest here holds an epoch of a new primary: view, op = its
                      // start
    kStorageError,    // a write has failed, and is retried: bytes = "CODE detail"
    kEpochSettled,    // op, at = of the last epoch (0: none); bytes = "CODE detail" if it failed
    kEpochDevicesChanged,  // the passive guest's epoch is its first, or has another set of devices
    kEpochCovers,          // peer holds an epoch with the console input up to number op
    kRepairAsked,          // peer, the primary, wants to repair the guest of the vm-sync op
    kRepairOver,           // the guest here is to be activated
    kRepairFailed,         // primary: peer, bytes = "CODE detail"
    kUrgent,               // peer, bytes: for the side channel (replication/side_channel.cc)
  };
  Kind kind;
  PeerId peer = 0;
  EntryKind entry_kind = EntryKind::kNoop;
  View view = 0;
  Op op = 0;
  Nanoseconds at = 0;
  std::vector<std::byte> bytes;
  View last_view = 0;  // kPromised
  Op commit_op = 0;
  std::vector<ViewTableRow> table;
  std::array<uint64_t, kTransferNumbers> numbers{};
  size_t pending_pages = 0;  // kTransferRound: what other sessions have collected meanwhile
};

// Epochs of one primary's stream that a guest has had. `id` 0: none.
struct EpochBranch {
  uint64_t id = 0, first = 0, last = 0;
};
using EpochLineage = std::array<EpochBranch, 2>;  // the newest last

struct StreamTotals {
  uint64_t epochs = 0, pages = 0, bytes = 0;
  Nanoseconds pause = 0;
};

// Of the repairs that a primary has completed.
struct RepairTotals {
  uint64_t count = 0;
  uint64_t pages = 0, equal = 0;  // that either guest had written, and those that needed no sending
  uint64_t bytes = 0;             // of the reports and the first epochs
  // Until the report, then until the checkpoint, then until the backup held it.
  Nanoseconds reporting = 0, capturing = 0, sending = 0;
};

// Active backups that output has left without (plane/output/output_backlog.h), as bits: they can
// still catch up; the rule has them again, and they cover all that has left.
struct FollowersSnapshot {
  uint32_t fed = 0, current = 0;
};

struct StreamSnapshot {
  bool takes_checkpoints = false;  // the guest's QEMU does
  bool supported = false;          // the guest here can be the source
  // Members as bits: they get epochs; output relies on them, and they hold all
  // that has left.
  uint32_t fed = 0, current = 0;
  uint32_t continued = 0;  // those that are fed since the view's start, without a session
  Op view_start = 0;
  bool must_replay = false;      // the log has little room left for the input of this passive guest
  bool disks_hang = false;       // this passive guest cannot be activated until they take writes
  Nanoseconds unflushed = 0;     // for so long the epochs from here have shown no flush of a disk
  Nanoseconds requested_at = 0;  // since when the guest here owes a checkpoint; 0: it does not
  Nanoseconds written_until = 0;  // the images have every epoch that was applied before then
  EpochLineage lineage{};
  StreamTotals totals;
};

// Times are the oldest over all NICs; 0: never.
struct LanSnapshot {
  std::array<Nanoseconds, kMaxMembers> heard_at{};  // each member's last beacon
  Nanoseconds answered_at = 0;                      // a neighbour's last ARP reply
  bool input_waits = false;                         // the taps are not being read, on purpose
};

struct PlaneSnapshot {
  PlaneRole role = PlaneRole::kIdle;
  View promised_view = 0;
  View log_view = 0;
  Op last_op = 0, durable_op = 0, commit_op = 0, delivered_op = 0;
  uint32_t voters = 0;    // as bits
  bool forced = false;    // all that was acknowledged is on disk, and what comes will be
  LogPosition base;       // the entry before the first that is kept
  LogPosition committed;  // at commit_op, or view 0: not at hand
  std::array<Op, kMaxMembers> acked{};   // leading: durable op of each member in this view
  std::array<bool, kMaxMembers> acks{};  // it follows this view
  std::array<Nanoseconds, kMaxMembers> words_at{};  // when each member's words came last; 0: never
  Nanoseconds lease_end = 0;                        // leading; 0: none
  bool gate_open = false;
  bool gate_armed = false;
  View heard_view = 0;  // of the last heartbeat that was acknowledged
  PeerId heard_from = 0;
  Nanoseconds heard_at = -1;
  uint32_t heard_stretch = 1;
  GuestMode guest = GuestMode::kNone;
  size_t pool_frames = 0;
  FlowCounters flows;
  std::vector<OutputApplication> outputs;
  FabricCounters fabric;
  VerbsCounters verbs;  // zero on another fabric
  Wal::Counters wal;
  Op due_op = 0;  // later entries are deferred
  WalFault wal_fault = WalFault::kNone;
  uint64_t entries_proposed = 0, frames_in = 0, frames_out = 0, frames_gated = 0, wire_errors = 0;
  uint64_t polls = 0, busy_polls = 0, doorbells = 0, records_posted = 0, mail_dropped = 0,
           pool_proposed = 0;
  // Frames for the VM that this tap has shown; datagrams that were dropped because the guest had
  // too much before it; backups whose guests are so late that nobody waits for them.
  uint64_t frames_heard = 0, datagrams_dropped = 0, late_guests = 0;
  // Output that waits for another guest to have the state that it tells of: since when (0: none),
  // how much, the number of the last frame, and how long others have waited (held_output.h).
  Nanoseconds held_since = 0;
  size_t held_bytes = 0;
  uint64_t held_dropped = 0;
  // As bits: the backups of the rule whose output differs, or cannot be the same.
  uint32_t held_differing = 0;
  uint64_t held_rule = 0;                      // the last OutputRule, which that goes by
  std::array<Nanoseconds, kMaxMembers> lag{};  // as src/backups/lag.ts defines it
  FollowersSnapshot backlog;
  std::array<uint64_t, HeldOutput::kWaits> held_waits{};
  Nanoseconds held_waited = 0;
  CommitTimes commit_times;
  StreamSnapshot stream;
  RepairTotals repairs;
  LanSnapshot lan;
  bool behind = false;  // this guest was not waited for any longer (vm/flows/flow_table.h)
  // Of the built-in service, where that is the guest.
  uint64_t service_frames = 0;
  uint32_t service_digest = 0;
  // Of the thread that polls: time asleep, and how late a round came at worst.
  Nanoseconds slept = 0, stall_max = 0;
  uint64_t stalls = 0;  // rounds that came later than kStall
};

// Where released output goes: the tap, or a recorder.
class WireSink {
 public:
  virtual ~WireSink() = default;
  // False: not now (the frame is lost, as on any busy wire).
  virtual bool Write(Frame frame) = 0;
  // Write takes large frames (vm/packet/large_frame.h).
  [[nodiscard]] virtual bool segments() const { return false; }
  // Between the two, Write may keep frames back to send them together. Without `send` those that
  // are still kept are lost. False: some were lost.
  virtual void BeginBurst() {}
  virtual bool EndBurst(bool /*send*/) { return true; }
  // While the guest is passive: the next frame from the network, if any. Valid until the next call.
  virtual Frame Read() { return {}; }
};

// Time, as the check at the gate must see it: fresh, not as of the start of a poll round.
class Clock {
 public:
  virtual ~Clock() = default;
  [[nodiscard]] virtual Nanoseconds Now() = 0;
};

}  // namespace falcon

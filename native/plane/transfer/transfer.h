// State transfer, as the data plane sees it: a session in which a source brings a
// target to a full copy of its guest.
//
// The source says which pages to look at, the target digests them and says which others it has
// changed itself, the source compares and writes the pages that differ straight into the target's
// memory. Rounds repeat while the source's guest runs. The last one reads a checkpoint that was
// taken behind the vm-sync entry of the session (session_checkpoint.h), and the state of devices,
// flows and rings follows it. It is never the first, so the target adds nothing to it.
//
// What is decided (when to begin, to stop, to give up) is decided elsewhere; here is what has to be
// quick. Everything runs on the thread that polls, and never waits; what takes as long as memory is
// large (mapping and locking it, looking for its holes, comparing all digests) is done aside, and
// so is the end of a session.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "fabric/fabric.h"
#include "log/entry.h"
#include "os/aside.h"
#include "os/clock.h"
#include "os/status.h"
#include "pages/digest.h"
#include "pages/digester.h"
#include "pages/disk_journal.h"
#include "pages/page_set.h"
#include "plane/transfer/standing.h"

namespace falcon {

using SessionId = uint64_t;

// Sessions that a source runs at once. Each needs a region for its inbox; region 0 is the log's.
inline constexpr size_t kLanes = kMaxRegions - 1;

// A round with more pages gets its buffers aside.
inline constexpr size_t kLargeRoundPages = (size_t{64} << 20) / kPageBytes;

// What a vm-sync entry carries.
struct VmSyncPayload {
  SessionId session;
  uint8_t source;
  uint8_t target;
  uint8_t reserved[6];
};
static_assert(sizeof(VmSyncPayload) == 16);

// A disk of the guest, as this host has it.
struct DiskPlace {
  std::string path;    // a raw image, or a block device
  std::string beside;  // what comes is kept in this file until all of it is there; empty: nowhere
  size_t bytes = 0;
  IntentFile intents{};  // for what goes through the journal
};

struct TransferOptions {
  SessionId session = 0;
  PeerId peer = 0;
  bool source = false;
  size_t lane = 0;                            // source: below kLanes
  bool based = false;                         // target: of the common point, not of everything
  bool verify = false;                        // the guests are compared (verify.h)
  SetFormat set_format = SetFormat::kBitmap;  // of sets of memory pages, the same on both sides
  // With kRuns, digests go in pieces, so that the source's inbox does not grow with the memory.
  size_t piece_bytes = 4 << 20;
  bool urgent = false;  // source: the VM lacks this backup, so the session uses idle cores
  size_t ram_bytes = 0;
  DigestKey key{};
  int digest_threads = DigesterOptions::kAuto;
  bool reserve_inbox = true;
  size_t video_bytes = 0;  // as PlaneOptions has it
  std::string ram_path, inbox_path, state_path;
  std::string journal_path;  // target: of its disks (pages/disk_journal.h)
  // Target: what comes is kept here until all of it is there, if there is room; empty: nowhere.
  std::string beside_path;
  // Target: stage what comes even without room for all of the memory, and fail if that runs out.
  // Source: hold input rather than outrun the target.
  bool must_stage = false;
  // Target that is not `based`: the runs of MiB, counted through all disks, that have changed since
  // a generation that both sides share. Each is a first and a count, u32. None: all that is used
  // may have.
  std::optional<std::vector<std::byte>> disk_changes;
  std::string grant;                     // target: of the source's inbox
  std::shared_ptr<StandingParts> parts;  // of sessions before; null: there were none
  std::vector<DiskPlace> disks;
  // Target: the file of the UEFI variables, if the guest has them. They come in the device state,
  // and are journaled behind the disks.
  DiskJournal::Disk variables{};

  [[nodiscard]] std::vector<DiskJournal::Disk> JournaledFiles() const;
  // What a dirty log tells of: pages of memory, and those of the disks behind them, in their order.
  [[nodiscard]] size_t pages() const;
  // The most that the state of the devices and of the data plane may take together.
  [[nodiscard]] size_t state_bytes() const;
  // No guest runs on either side, so the session needs no vm-sync entry.
  [[nodiscard]] bool disks_only() const { return ram_bytes == 0 && !disks.empty(); }
  // The region of the source's inbox.
  [[nodiscard]] RegionId SourceInbox() const;
};

enum class RoundPages : uint8_t { kResident = 0, kSinceBase = 1, kPending = 2 };

struct RoundFigures {
  // Looked at = equal + sent + found. `found` differed, and the target had them at other places;
  // `partial` of `sent` went in parts.
  uint64_t pages = 0, equal = 0, sent = 0, found = 0, partial = 0;
  uint64_t bytes = 0;     // of contents
  uint64_t overhead = 0;  // of page sets and digests, both ways
  Nanoseconds digest = 0, wait = 0, refine = 0, move = 0;
};
inline constexpr size_t kTransferNumbers = 11;

// What a guest and a peer's have in common since they were equal.
struct TransferBase : std::enable_shared_from_this<TransferBase> {
  // `changed`, for a session that reads it in steps while the base may be replaced.
  [[nodiscard]] std::shared_ptr<const PageSet> SharedChanges() const {
    return {shared_from_this(), &changed};
  }

  PageSet changed;  // by this guest, since then: of memory and disks
  // Pages of memory that may hold something: all others are zero, and must not be read. Of no page:
  // it is not known, and the guest's memory has to be looked through.
  PageSet resident;
};

class TransferBases {
 public:
  // `aside` frees large bases, and outlives all users of them. Null: their last user does.
  explicit TransferBases(Aside* aside = nullptr) : aside_(aside) {}

  // The common point with `peer` is now.
  void Begin(PeerId peer, size_t pages, PageSet resident);
  // It was earlier. Add must follow with the pages that have changed since.
  void Restore(PeerId peer, size_t pages);
  void Add(PeerId peer, const PageSet& changed);
  void Forget(PeerId peer);
  void ForgetAll();
  void Changed(const PageSet& pages);
  // Null: no common point is known.
  [[nodiscard]] const TransferBase* Since(PeerId peer) const;

 private:
  Aside* aside_;
  std::array<std::shared_ptr<TransferBase>, kMaxMembers> bases_;
};

struct TransferNews {
  enum class Kind : uint8_t {
    kRound,
    kCopied,  // answers CopyPending
    kSent,
    kProgress,
    kArrived,
    kFailed,
    kTaken,
    kVerified
  };
  Kind kind;
  // kProgress: as Source::Progress; kRound: figures; kArrived: op, boot op
  std::array<uint64_t, kTransferNumbers> numbers{};
  std::string why;  // kFailed: "CODE detail"
};

// Both sides of a session.
class TransferSession {
 public:
  virtual ~TransferSession() = default;
  TransferSession(const TransferSession&) = delete;
  TransferSession& operator=(const TransferSession&) = delete;

  [[nodiscard]] const TransferOptions& options() const { return options_; }
  // Maps the memory, and makes an inbox. Once, aside: of the fabric it uses LockMemory only.
  // Errors: SYNC_MEMORY, GUEST_MEMORY, those of LockMemory.
  Status Prepare() {
    if (Status s = StillWanted(); !s.ok()) return s;
    return MakeReady();
  }
  // Then: opens the memory (target) and an inbox to the peer. What the peer is to be given goes
  // into *inbox and *ram. Errors: those of Expose and Attach.
  virtual Status Open(std::string* inbox, std::string* ram) = 0;
  // Does some work. Returns how much was done.
  virtual int Poll(Nanoseconds now, std::vector<TransferNews>* news) = 0;
  // The peer reaches nothing here (with verbs: from when the session is destroyed), and is sent
  // nothing new. What was posted may still leave: the session is destroyed, aside, when all of it
  // is Completed, or the connection has ended. May come before Prepare is done, which then fails.
  void End() {
    over_.store(true, std::memory_order_relaxed);
    Leave();
  }
  // Something is expected that rings no doorbell.
  [[nodiscard]] virtual bool busy() const = 0;
  // A guest that runs here is slowed down by this session's work, and none waits for the end of it:
  // the work may take its time.
  [[nodiscard]] virtual bool patient() const { return false; }
  // Nobody else needs the cores: even a patient session works without rests, on several threads.
  virtual void Hurry(bool /*hurries*/) {}

 protected:
  explicit TransferSession(TransferOptions options) : options_(std::move(options)) {
    if (options_.parts == nullptr) options_.parts = std::make_shared<StandingParts>();
  }
  // What is prepared for nobody any more is not locked.
  [[nodiscard]] Status StillWanted() const {
    if (!over_.load(std::memory_order_relaxed)) return Ok();
    return {"SYNC_MEMORY", "the session is over"};
  }
  TransferOptions options_;

 private:
  virtual Status MakeReady() = 0;
  virtual void Leave() = 0;

  std::atomic<bool> over_{false};
};

class TransferSource : public TransferSession {
 public:
  using TransferSession::TransferSession;
  virtual Status Attach(std::string_view inbox, std::string_view ram) = 0;
  // Changed since the last collection, of memory and disks: pending for the next round.
  virtual void Changed(const PageSet& pages) = 0;
  // The first round looks at these parts of the disks, not at all (TransferOptions::disk_changes).
  virtual void LimitDisks(std::span<const std::byte> changes) = 0;
  // Before the last round, if the guest runs: copies the pending pages, which that round then
  // reads. Errors: SYNC_MEMORY (also: more than `most` have data).
  virtual Status CopyPending(size_t most) = 0;
  // After kCopied: the checkpoint has other contents for these pages, or zeros on the disks.
  virtual void Replace(size_t page, const std::byte* content) = 0;
  virtual void Zero(PageRun run) = 0;
  // `bases` gives the pages since the common point, and with `final` begins a new one.
  virtual void Round(uint32_t round, RoundPages pages, bool final, TransferBases* bases) = 0;
  // Once the last round has begun. `plane`: of GuestPort::CaptureState. Reads the state of devices
  // from `path`.
  virtual Status Send(Op op, Op boot_op, const std::string& path,
                      std::span<const std::byte> plane) = 0;
};

class TransferTarget : public TransferSession {
 public:
  using TransferSession::TransferSession;
  // What Send was given; valid while the session is open, once kArrived was told.
  [[nodiscard]] virtual std::span<const std::byte> plane_state() const = 0;
  // The guest is what it was until Apply.
  [[nodiscard]] virtual bool beside() const = 0;
  // Once all has arrived: puts some of it in place. *done: all is. Errors: DISK_FAILED; the guest
  // is a mixture then.
  virtual Status Apply(Nanoseconds now, bool* done) = 0;
  // As DiskTarget's.
  [[nodiscard]] virtual bool stalled() const = 0;
  virtual Status retried_error() const = 0;
  // As DiskTarget::IsAtomic.
  [[nodiscard]] virtual bool IsAtomic() const = 0;
  [[nodiscard]] virtual Op op() const = 0;
  [[nodiscard]] virtual Op boot_op() const = 0;
  // The pages of this guest that may hold something.
  [[nodiscard]] virtual const PageSet& resident() const = 0;
};

std::unique_ptr<TransferSource> MakeTransferSource(TransferOptions options, Fabric* fabric,
                                                   Aside* aside);
// Null: there is no common point, so look at everything.
std::unique_ptr<TransferTarget> MakeTransferTarget(TransferOptions options, Fabric* fabric,
                                                   Aside* aside, const TransferBase* base);

}  // namespace falcon

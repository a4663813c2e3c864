// Makes the disks of two replicas equal, in windows of 4 MiB: both digest a window's pages, and
// those that differ go over, compressed.
//
// The source asks, the target answers; neither looks at a window in which neither has changed
// anything, or that is a hole on both sides. What waits for a disk is done aside. One sweep over
// all disks is a part of each round of a state transfer: sweeps repeat while the source's guest
// runs, and the last reads a checkpoint.
//
// A sweep is a pipeline (disk_pipeline.cc). While the target digests one batch of windows, the
// source digests the same batch and packs the differences of the one before.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <deque>
#include <memory>
#include <span>
#include <vector>

#include "os/aside.h"
#include "os/status.h"
#include "pages/digest.h"
#include "pages/disk_image.h"
#include "pages/disk_stage.h"
#include "pages/journal_writer.h"
#include "pages/page_set.h"
#include "pages/sparse_copy.h"
#include "plane/transfer/disk_changes.h"
#include "plane/transfer/inbox.h"
#include "plane/transfer/transfer.h"

namespace falcon {

inline constexpr size_t kWindowPages = 1024;
inline constexpr size_t kBatchWindows = 15;  // their digests fit one step of the target's writer

// What both sides need; everything outlives the exchange.
struct DiskSession {
  uint64_t session = 0;
  Aside* aside = nullptr;
  const Inbox* inbox = nullptr;
  InboxWriter* writer = nullptr;
  DigestKey key{};
};

// At the start of each question. The pages of the window follow: as a set, or packed.
struct DiskRecord {
  uint32_t disk;
  uint32_t window;  // kWhichWindows: in which has the target changed something?
  uint32_t adds;    // what the target adds to the pages that it is asked for: a DiskAdds
  uint32_t still;   // 1: both guests stand still, and wait
};
inline constexpr uint32_t kWhichWindows = ~uint32_t{0};
enum class DiskAdds : uint32_t { kNothing, kChanged, kUsed };

// In a kDiskBatch, before each question; in the answer to it, before the digests of each window.
struct DiskItem {
  uint32_t kind;  // an InboxKind
  uint32_t bytes;
};

// The longest answer that a source's inbox must hold.
[[nodiscard]] size_t DiskAnswerBytes(const std::vector<DiskPlace>& places);

// Of a sweep that takes long, so that nobody takes it for dead: true for every 60 MiB.
class SweepProgress {
 public:
  void Advance(size_t windows) { windows_ += windows; }
  void TellNow() { windows_ = kWindowsTold; }
  bool Tells() {
    const bool tells = windows_ >= kWindowsTold;
    if (tells) windows_ = 0;
    return tells;
  }

 private:
  static constexpr size_t kWindowsTold = kBatchWindows;
  size_t windows_ = 0;
};

class DiskSource {
 public:
  // Null: the guest has no disks.
  static std::unique_ptr<DiskSource> Make(const TransferOptions& options, Aside* aside,
                                          InboxWriter* writer);
  DiskSource(const DiskSession& session, std::vector<DiskPlace> places);

  // Once, aside. Errors: DISK_FAILED.
  Status Open();
  // Changed since the last collection: pending for the next sweep. `guest` has the pages of disks
  // from `first` on.
  void Changed(const PageSet& guest, size_t first);
  // Only these extents, and what the target adds, may differ: no sweep needs all that is used.
  void Limit(std::span<const std::byte> extents);
  // A sweep over what is pending, and for a first round over what has changed `since`, or, null,
  // all that the images use.
  void Begin(RoundPages which, const TransferBase* since, size_t first, bool still);
  // The next sweep will read from copies, and the target may add nothing. False: the host has no
  // address space for them.
  [[nodiscard]] bool MakeCopies();
  // Then, aside: of the pages that were pending. Errors: as SparseCopy::Take.
  Status FillCopies(size_t room);
  // Then, as SparseCopy's. Pages are counted through all disks.
  void Replace(size_t page, const std::byte* content);
  void Zero(PageRun run);
  // Errors: DISK_FAILED, SYNC_PEER, those of InboxWriter::Step. Nothing is posted after one.
  Status Step(size_t max_bytes, int* done);
  [[nodiscard]] bool running() const { return step_ != Phase::kIdle; }
  bool TellsProgress() { return progress_.Tells(); }
  // Pages that the sweep has passed, and all that it looks at, in whole windows.
  [[nodiscard]] std::array<uint64_t, 2> progress() const {
    return {passed_ * kWindowPages, planned_ * kWindowPages};
  }
  void Hurry(bool hurries) { hurries_.store(hurries, std::memory_order_relaxed); }
  // Of the sweep that ran last.
  void AddFigures(RoundFigures* figures) const;

 private:
  enum class Phase : uint8_t {
    kIdle,
    kGather,
    kUsed,
    kChanges,
    kHoles,
    kTheirUsed,
    kWindows,
    kForce
  };

  // A window from the question for it to its comparison.
  struct Window {
    uint32_t disk = 0;
    uint32_t index = 0;
    PageSet pages;  // that were asked for; once it is answered, also those that the target adds
    std::vector<Digest> own, theirs;  // `own`: empty until all of `pages` are digested
    Status failure;
  };

  void Gather();
  Status FindWindows();
  void AskForWindows(DiskAdds adds, Phase next);
  Status TakeWindows(std::span<const std::byte> answer);
  void BeginWindows();
  void FindHoles();
  void AfterHoles();
  void BeginPipeline();
  void EndSweep();
  Status FindUsed();

  // disk_pipeline.cc
  Status StepPipeline(int* done);
  void TakeTurn();
  [[nodiscard]] bool FindNextWindow();
  void AddQuestion(InboxKind kind, const Window& window, std::span<const std::byte> content);
  Status TakeAnswer(std::span<const std::byte> answer);
  Status TakeDigests(std::span<const std::byte> answer, Window* window) const;
  Status Work();
  void DigestOwn(Window* window) const;
  Status Compare(const Window& window);

  DiskSession session_;
  std::vector<DiskPlace> places_;
  std::vector<DiskImage> disks_;
  std::vector<std::unique_ptr<SparseCopy>> copies_;  // none: the sweep reads the disks
  const PageHasher hasher_;
  Phase step_ = Phase::kIdle;
  uint32_t question_ = 0;  // the last that was asked; its answer has the same number
  DiskAdds adds_ = DiskAdds::kChanged;
  bool still_ = false;
  bool limited_ = false;
  bool sweeps_used_ = false;      // the sweep looks at all that the images use
  DiskChanges ungathered_;        // for the next sweep, as well as `pending_`
  std::vector<PageSet> pending_;  // for the next sweep
  std::vector<PageSet> pages_;    // of the sweep that runs
  std::vector<PageSet> windows_;  // in which either side has changed something
  std::vector<PageSet> holes_;    // those of them that are holes here
  std::vector<PageSet> sent_;     // windows that the target may have staged pages of
  uint32_t disk_ = 0;
  size_t window_ = 0;                // from where the next question is looked for
  size_t passed_ = 0, planned_ = 0;  // windows
  std::atomic<bool> hurries_{false};
  bool awaits_answer_ = false;
  AsideTicket aside_does_;  // it has what follows until it is done
  Status failure_;
  std::vector<Window> asked_;
  std::deque<Window> answered_;
  std::vector<std::byte> questions_;  // for the next turn
  size_t packed_windows_ = 0;         // of `questions_`
  size_t sent_windows_ = 0;           // the same of the turn that runs
  SweepProgress progress_;
  RoundFigures figures_;
};

class DiskTarget {
 public:
  // As DiskSource::Make.
  static std::unique_ptr<DiskTarget> Make(const TransferOptions& options, Aside* aside,
                                          InboxWriter* writer);
  DiskTarget(const DiskSession& session, std::vector<DiskPlace> places);

  // Since the common point this guest has changed these; as DiskSource::Changed. Not called: it may
  // have changed all that is used.
  void Since(std::shared_ptr<const PageSet> guest, size_t first);
  void Since(std::span<const std::byte> extents);
  // No guest was here: its disk may have failed, and what the host's page cache has of it says
  // nothing of the disk.
  void ReadAnew() { anew_ = true; }
  // Staged pages may go through this journal (pages/disk_journal.h).
  void UseJournal(const TransferOptions& options);
  // Before Apply: the UEFI variables of this device state go through the journal too. Otherwise
  // QEMU writes them when it loads the state.
  void AddVariables(std::span<const std::byte> state);
  // Once all has arrived: a power cut during Apply leaves the disks as they were, or complete.
  [[nodiscard]] bool IsAtomic() const;
  // Once, aside. Errors: DISK_FAILED.
  Status Open();
  // Answers what has come. Errors as those of the source.
  Status Step(size_t max_bytes, int* done);
  [[nodiscard]] bool busy() const {
    return works_ || !ungathered_.empty() || !session_.writer->posted();
  }
  [[nodiscard]] bool still() const { return still_; }
  void Hurry(bool hurries) { hurries_.store(hurries, std::memory_order_relaxed); }
  bool TellsProgress() { return progress_.Tells(); }
  // Once all has arrived: puts it in place and forces it, aside. *done: it is. Errors: DISK_FAILED.
  // An atomic one is retried instead, and is stalled() meanwhile.
  Status Apply(Nanoseconds now, bool* done);
  [[nodiscard]] bool stalled() const { return journal_ != nullptr && journal_->failing(); }
  // Why it is stalled, if the last Apply has found a new reason.
  Status retried_error() const { return retried_error_; }

 private:
  struct Question {
    InboxKind kind;
    DiskRecord record;
    std::span<const std::byte> content;
  };

  Status TakeQuestions(InboxKind kind, std::span<const std::byte> bytes);
  Status TakeQuestion(InboxKind kind, std::span<const std::byte> bytes);
  Status Work(bool batch);
  [[nodiscard]] size_t StagedPages() const;
  Status PutInPlace();
  Status ReadStaged();
  Status AppendVariables(DiskBatch* batch, size_t first) const;
  bool PutThroughJournal(Nanoseconds now);
  Status ListWindows(DiskAdds adds);
  Status FindPages(const Question& question, PageSet* pages) const;
  [[nodiscard]] std::vector<std::byte> DigestWindow(const DiskRecord& record,
                                                    const PageSet& pages) const;
  Status TakePages(const DiskRecord& record, std::span<const std::byte> content);

  DiskSession session_;
  std::vector<DiskPlace> places_;
  std::vector<DiskImage> images_;
  std::vector<DiskStage> disks_;
  std::string journal_path_;
  std::vector<DiskJournal::Disk> journaled_;
  std::vector<std::byte> variables_;
  bool journal_fits_ = true;
  std::shared_ptr<DiskBatch> batch_;  // until the journal has it
  Status retried_error_;
  std::unique_ptr<JournalWriter> journal_;
  DiskChanges ungathered_;  // until they are in `changed_`
  std::vector<PageSet> changed_;
  std::vector<PageSet> in_use_;  // when it was asked for last
  bool since_ = false;
  bool anew_ = false;
  const PageHasher hasher_;
  uint32_t answered_ = 0;
  bool works_ = false;
  bool still_ = false;
  bool applies_ = false;
  size_t unforced_ = 0;  // bytes that were written since a disk was forced
  std::atomic<bool> hurries_{false};
  std::vector<Question> questions_;
  std::vector<std::byte> answer_;
  AsideTicket aside_does_;
  Status failure_;
  SweepProgress progress_;
};

}  // namespace falcon

// The disks of a passive backup. Pages of whole epochs gather in memory, and go to the images in
// batches through a journal, on a thread of their own.
#pragma once

#include <memory>
#include <unordered_map>
#include <vector>

#include "os/aside.h"
#include "pages/journal_writer.h"
#include "plane/transfer/transfer.h"

namespace falcon {

class StandbyDisks {
 public:
  // Those of the session, which may have none. A batch is due at `batch_pages`.
  StandbyDisks(const TransferOptions& session, size_t batch_pages, Aside* aside);

  // This epoch has disk pages. They are placed before the next Poll.
  void Expect(uint64_t epoch);
  // Where the content of a page goes, counted through all disks. Valid until the next call.
  [[nodiscard]] std::byte* Place(uint64_t page, Nanoseconds now);
  // Ascending ranges, counted likewise.
  void Zero(std::span<const PageRun> ranges, Nanoseconds now);
  // Only between two epochs. With `closing` all is written, and the images are left to others.
  // Errors: as JournalWriter::Poll; nothing is lost by one.
  // With `urgent` a batch is written as soon as the one before is.
  Status Poll(bool closing, bool urgent, Nanoseconds now);

  // The first epoch whose pages a power cut would lose; 0: none.
  [[nodiscard]] uint64_t first_volatile() const;

  // The next epoch has to wait.
  [[nodiscard]] bool full() const {
    return batch_ != nullptr && batch_->pages.size() + batch_->zeroed.size() >= batch_pages_;
  }
  [[nodiscard]] bool closed() const { return closed_; }
  [[nodiscard]] bool failing() const { return !closed_ && writer_->failing(); }
  // As of the last Poll: DiskJournal::syncs, and for how long the next has been outstanding.
  [[nodiscard]] uint64_t syncs() const { return syncs_; }
  [[nodiscard]] Nanoseconds waited() const { return waited_; }

 private:
  void BeginBatch(Nanoseconds now);

  size_t batch_pages_;
  std::unique_ptr<JournalWriter> writer_;
  std::shared_ptr<DiskBatch> batch_;
  std::unordered_map<uint64_t, size_t> places_;
  Nanoseconds batch_since_ = 0;
  // The first epochs of `batch_` and of the batch whose record is being written; 0: there is none.
  uint64_t gathering_ = 0, writing_ = 0;
  uint64_t batches_ = 0;
  uint64_t syncs_ = 0;
  Nanoseconds moved_at_ = 0, waited_ = 0;
  bool closing_ = false;
  bool closed_;
};

}  // namespace falcon

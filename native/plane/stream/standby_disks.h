// The disks of a passive backup. Pages of whole epochs gather in memory, and go to the images in
// batches, on a thread of their own.
//
// A batch in which the guest has flushed goes through a journal, so that no write from after the
// flush survives a power cut without those before it. Between two flushes a disk promises no order.
#pragma once

#include <memory>
#include <optional>
#include <unordered_map>
#include <vector>

#include "os/aside.h"
#include "pages/journal_writer.h"
#include "plane/transfer/transfer.h"

namespace falcon {

class StandbyDisks {
 public:
  // Those of the session, which may have none. A batch is full at `batch_pages`.
  StandbyDisks(const TransferOptions& session, size_t batch_pages, Aside* aside);
  // Ahead of the first batch, which would otherwise do it.
  void OpenJournal();

  // So many pages are placed before the next Poll. Returns for how long the guest should then write
  // no more, so that no epoch finds the batch full.
  Nanoseconds Expect(size_t pages, Nanoseconds now);
  // This epoch is volatile until all pages that were expected so far are durable.
  void Flush(uint64_t epoch);
  // A whole page, counted through all disks and then the UEFI variables.
  void Write(uint64_t page, const std::byte* content, Nanoseconds now);
  // Ascending ranges, counted likewise.
  void Zero(std::span<const PageRun> ranges, Nanoseconds now);
  // Only between two epochs. With `closing` all is written, and the images are left to others.
  // Errors: as JournalWriter::Poll; nothing is lost by one.
  // With `urgent` a batch is written as soon as the one before is.
  Status Poll(bool closing, bool urgent, Nanoseconds now);

  // The first epoch whose flushed pages a power cut would lose; 0: none.
  [[nodiscard]] uint64_t first_volatile() const;
  // The images have all pages that were placed before the returned time.
  [[nodiscard]] Nanoseconds WrittenUntil(Nanoseconds now) const;

  // An epoch waits for the batch that gathers.
  [[nodiscard]] bool flushed() const { return gathering_ != 0; }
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
  void NoteWritten(Nanoseconds now);
  void Recycle();
  // The pages that may be unwritten before the guest is slowed.
  [[nodiscard]] size_t window() const { return batch_pages_ * 3 / 4; }

  size_t batch_pages_;
  Aside* aside_;
  std::unique_ptr<JournalWriter> writer_;
  // Gathering, with the writer, and free. At most two of them exist.
  std::shared_ptr<DiskBatch> batch_, written_, spare_;
  std::unordered_map<uint64_t, size_t> places_;
  Nanoseconds batch_since_ = 0;
  std::optional<Nanoseconds> writing_since_;  // `batch_since_` of the batch that is being written
  // The first epochs that wait for `batch_`, and for the batch that is being written; 0: none.
  uint64_t gathering_ = 0, writing_ = 0;
  uint64_t batches_ = 0;
  size_t written_pages_ = 0;  // of the batch that is being written
  Nanoseconds written_since_ = 0;
  Nanoseconds page_time_ = 0;  // as large batches have shown
  uint64_t syncs_ = 0;
  Nanoseconds moved_at_ = 0, waited_ = 0;
  bool opened_ = false;
  bool journaled_ = false;  // the last batch, and the journal is not settled
  bool closing_ = false;
  bool closed_;
};

}  // namespace falcon

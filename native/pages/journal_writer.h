// Runs a DiskJournal on another thread, and retries with back-off until the disks take the batch.
// A full or failing volume therefore only delays a checkpoint, as one that hangs does.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "os/aside.h"
#include "os/back_off.h"
#include "pages/disk_journal.h"

namespace falcon {

class JournalWriter {
 public:
  // What becomes of the journal after a batch.
  enum class Then : uint8_t { kStayOpen, kSettle, kClose, kRemove };

  // `aside` outlives the writer.
  JournalWriter(std::string path, std::vector<DiskJournal::Disk> disks, Aside* aside);

  // While idle(). `batch` may be null. The first call opens the journal.
  void Start(std::shared_ptr<const DiskBatch> batch, Then then);
  // Errors: DISK_FAILED, unless the attempt before has failed in the same way.
  Status Poll(Nanoseconds now);

  // As of the last Poll.
  [[nodiscard]] bool idle() const { return !running_ && !failing(); }
  [[nodiscard]] bool failing() const { return back_off_.failing(); }
  // As DiskJournal's.
  [[nodiscard]] uint64_t syncs() const { return work_->journal.syncs(); }
  [[nodiscard]] uint64_t durable() const { return work_->journal.durable(); }

 private:
  // The other thread's, while an attempt runs.
  struct Work {
    Status Continue();

    std::string path;
    std::vector<DiskJournal::Disk> disks;
    DiskJournal journal;
    bool opened = false;
    std::shared_ptr<const DiskBatch> batch;
    Then then = Then::kStayOpen;
    Status status;
  };

  void Attempt();

  Aside* aside_;
  std::shared_ptr<Work> work_ = std::make_shared<Work>();
  AsideTicket attempt_;
  bool running_ = false;
  BackOff back_off_;
  std::string last_error_;
};

}  // namespace falcon

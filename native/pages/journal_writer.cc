#include "pages/journal_writer.h"

#include <unistd.h>

#include <utility>

#include "os/check.h"

namespace falcon {

JournalWriter::JournalWriter(std::string path, std::vector<DiskJournal::Disk> disks, Aside* aside)
    : aside_(aside) {
  work_->path = std::move(path);
  work_->disks = std::move(disks);
}

void JournalWriter::Start(std::shared_ptr<const DiskBatch> batch, Then then) {
  FALCON_CHECK(idle());
  work_->batch = std::move(batch);
  work_->then = then;
  Attempt();
}

Status JournalWriter::Poll(Nanoseconds now) {
  if (!running_ && failing() && !back_off_.Waits(now)) Attempt();
  if (!running_ || !attempt_.done()) return Ok();
  running_ = false;
  if (work_->status.ok()) {
    back_off_.Succeeded();
    return Ok();
  }
  const bool reported = failing() && work_->status.detail() == last_error_;
  last_error_ = work_->status.detail();
  back_off_.Failed(now);
  return reported ? Ok() : work_->status;
}

void JournalWriter::Attempt() {
  running_ = true;
  attempt_ = aside_->Do([work = work_] { work->status = work->Continue(); });
}

Status JournalWriter::Work::Continue() {
  if (Status s = opened ? Ok() : journal.Open(path, disks); !s.ok()) return s;
  opened = true;
  if (Status s = batch == nullptr ? Ok() : journal.Commit(*batch); !s.ok()) return s;
  batch.reset();
  if (then == Then::kStayOpen) return Ok();
  if (Status s = then == Then::kSettle ? journal.Settle() : journal.Close(); !s.ok()) return s;
  // The record is invalid by now; this only gives its room back.
  if (then == Then::kRemove) unlink(path.c_str());
  return Ok();
}

}  // namespace falcon

#include "plane/stream/standby_disks.h"

#include <algorithm>
#include <cstring>
#include <utility>

namespace falcon {
namespace {

using Then = JournalWriter::Then;

// Unless it is urgent. A failover writes what has gathered, and a power cut loses it.
constexpr Nanoseconds kBatchAge = 250 * kMillisecond;
// An empty journal shortens a failover, and lets commands read the images after a crash.
constexpr Nanoseconds kJournalAge = 3 * kSecond;
constexpr Nanoseconds kFirstPageTimeMost = 200 * kMicrosecond;

}  // namespace

StandbyDisks::StandbyDisks(const TransferOptions& session, size_t batch_pages, Aside* aside)
    : batch_pages_(batch_pages), aside_(aside), closed_(session.disks.empty()) {
  if (closed_) return;
  writer_ = std::make_unique<JournalWriter>(session.journal_path, session.JournaledFiles(), aside);
}

void StandbyDisks::OpenJournal() {
  if (!closed_ && !std::exchange(opened_, true)) writer_->Start(nullptr, Then::kStayOpen);
}

// Disks report their progress in large steps, so it is estimated from the time.
Nanoseconds StandbyDisks::Expect(size_t pages, Nanoseconds now) {
  BeginBatch(now);
  const auto time_of = [this](size_t count) { return page_time_ * static_cast<int64_t>(count); };
  const Nanoseconds busy = std::max<Nanoseconds>(written_since_ + time_of(written_pages_) - now, 0);
  return std::max<Nanoseconds>(busy + time_of(batch_->pages.size() + pages) - time_of(window()), 0);
}

void StandbyDisks::Flush(uint64_t epoch) {
  if (batch_ == nullptr && (closed_ || writer_->durable() == batches_)) return;
  uint64_t& first = batch_ != nullptr ? gathering_ : writing_;
  if (first == 0) first = epoch;
}

void StandbyDisks::NoteWritten(Nanoseconds now) {
  const size_t pages = std::exchange(written_pages_, 0);
  if (pages <= window() / 4) return;
  const Nanoseconds time = (now - written_since_) / static_cast<int64_t>(pages);
  // One stall of the disks must not slow the guest for long.
  page_time_ = std::min(time, page_time_ == 0 ? kFirstPageTimeMost : 2 * page_time_);
}

// Fresh memory costs a page fault for each page, so a batch is used again while writes keep coming.
void StandbyDisks::Recycle() {
  if (written_ == nullptr) return;
  if (batch_ != nullptr) return spare_.swap(written_);
  aside_->Do([written = std::move(written_), spare = std::move(spare_)] {});
}

uint64_t StandbyDisks::first_volatile() const { return writing_ != 0 ? writing_ : gathering_; }

Nanoseconds StandbyDisks::WrittenUntil(Nanoseconds now) const {
  return writing_since_.value_or(batch_ != nullptr ? batch_since_ : now);
}

void StandbyDisks::BeginBatch(Nanoseconds now) {
  if (batch_ != nullptr) return;
  batch_ = spare_ != nullptr ? std::move(spare_) : std::make_shared<DiskBatch>();
  batch_->pages.clear();
  batch_->contents.clear();
  batch_->zeroed.clear();
  batch_->contents.reserve(2 * batch_pages_ * kPageBytes);
  batch_since_ = now;
}

// A batch writes its pages last, so those of earlier epochs must not bring old data back.
void StandbyDisks::Zero(std::span<const PageRun> ranges, Nanoseconds now) {
  BeginBatch(now);
  for (const auto& [page, place] : places_) {
    const auto behind = std::ranges::upper_bound(ranges, page, {}, &PageRun::first);
    if (behind != ranges.begin() && page - (behind - 1)->first < (behind - 1)->count)
      std::memset(batch_->contents.data() + place * kPageBytes, 0, kPageBytes);
  }
  batch_->zeroed.insert(batch_->zeroed.end(), ranges.begin(), ranges.end());
}

void StandbyDisks::Write(uint64_t page, const std::byte* content, Nanoseconds now) {
  BeginBatch(now);
  const auto [place, added] = places_.try_emplace(page, batch_->pages.size());
  if (added) {
    batch_->pages.push_back(page);
    batch_->contents.insert(batch_->contents.end(), content, content + kPageBytes);
  } else {
    std::memcpy(batch_->contents.data() + place->second * kPageBytes, content, kPageBytes);
  }
}

Status StandbyDisks::Poll(bool closing, bool urgent, Nanoseconds now) {
  if (closed_) return Ok();
  Status status = writer_->Poll(now);
  const bool idle = writer_->idle();
  if (writer_->durable() == batches_) writing_ = 0;
  const uint64_t before = std::exchange(syncs_, writer_->syncs());
  if (idle || syncs_ != before || moved_at_ == 0) moved_at_ = now;
  waited_ = now - moved_at_;
  if (!idle) return status;
  writing_since_.reset();
  NoteWritten(now);
  Recycle();
  closed_ = closing_ || (closing && !opened_ && batch_ == nullptr);
  if (closed_) return Ok();
  const bool due = batch_ != nullptr && (urgent || full() || batch_->pages.size() >= window() / 2 ||
                                         now - batch_since_ >= kBatchAge);
  if (!due && !closing) {
    if (batch_ == nullptr && now - written_since_ >= kJournalAge &&
        std::exchange(journaled_, false))
      writer_->Start(nullptr, Then::kSettle);
    return Ok();
  }
  closing_ = closing;
  opened_ = true;
  places_.clear();
  writing_ = std::exchange(gathering_, 0);
  if (batch_ != nullptr) {
    journaled_ = batch_->atomic = writing_ != 0;
    batch_->began = now;
    writing_since_ = batch_since_;
    ++batches_;
    written_pages_ = batch_->pages.size();
    written_since_ = now;
  }
  written_ = std::move(batch_);
  writer_->Start(written_, closing ? Then::kClose : Then::kStayOpen);
  return Ok();
}

}  // namespace falcon

// The windows of a sweep on their way through the source.
//
// The two sides take turns at the inbox. In each turn the source sends the differing pages that it
// has packed, and asks for further windows. Until the answer comes it digests those windows itself,
// and compares the ones that were answered before.
#include <algorithm>
#include <cstring>
#include <iterator>
#include <utility>

#include "pages/packed_pages.h"
#include "plane/transfer/disk_exchange.h"
#include "plane/transfer/disk_windows.h"

namespace falcon {
namespace {

// A turn takes no further window's pages beyond this. The target's reactor checksums all of them.
constexpr size_t kTurnBytes = 7 << 20;

Status MisfitDigests() { return {"SYNC_PEER", "the digests of a disk do not fit what was asked"}; }

}  // namespace

Status DiskSource::StepPipeline(int* done) {
  if (!aside_does_.done()) return Ok();
  if (!failure_.ok()) return failure_;
  if (awaits_answer_) {
    std::optional<std::span<const std::byte>> answer;
    Status taken =
        session_.inbox->Take(session_.session, InboxKind::kDiskAnswer, question_, &answer);
    if (!taken.ok() || !answer.has_value()) return taken;
    if (Status s = TakeAnswer(*answer); !s.ok()) return s;
  }
  ++*done;
  TakeTurn();
  return Ok();
}

void DiskSource::TakeTurn() {
  sent_windows_ = std::exchange(packed_windows_, 0);
  // Where much differs, the pages set the pace.
  while (asked_.size() < kBatchWindows && asked_.size() + answered_.size() < 2 * kBatchWindows &&
         FindNextWindow()) {
    Window& window = asked_.emplace_back();
    window.disk = disk_;
    window.index = static_cast<uint32_t>(window_++);
    window.pages = InWindow(pages_[disk_], window.index);
    std::vector<std::byte> set;
    window.pages.AppendTo(&set, SetFormat::kBitmap);
    AddQuestion(InboxKind::kDiskAsk, window, set);
  }
  awaits_answer_ = !questions_.empty();
  if (!awaits_answer_ && answered_.empty()) return EndSweep();
  if (awaits_answer_) {
    std::vector<std::byte> questions = std::exchange(questions_, session_.writer->TakeBuffer());
    questions_.clear();
    session_.writer->Start(session_.session, InboxKind::kDiskBatch, ++question_,
                           std::move(questions));
  }
  const bool is_idle = asked_.empty() && answered_.empty();
  aside_does_ = session_.aside->Do([this] { failure_ = Work(); }, is_idle);
}

// Moves to the next window in which either side has changed something.
bool DiskSource::FindNextWindow() {
  for (; disk_ < windows_.size(); ++disk_, window_ = 0) {
    window_ = windows_[disk_].Next(window_);
    if (window_ < windows_[disk_].pages()) return true;
  }
  return false;
}

void DiskSource::AddQuestion(InboxKind kind, const Window& window,
                             std::span<const std::byte> content) {
  const DiskRecord record{window.disk, window.index, static_cast<uint32_t>(adds_),
                          still_ ? 1U : 0U};
  AppendItem(&questions_, kind, sizeof record + content.size());
  Append(&questions_, std::as_bytes(std::span(&record, 1)));
  Append(&questions_, content);
}

Status DiskSource::TakeAnswer(std::span<const std::byte> answer) {
  for (Window& window : asked_) {
    InboxKind kind = InboxKind::kDiskAnswer;
    std::span<const std::byte> digests;
    if (!TakeItem(&answer, &kind, &digests)) return MisfitDigests();
    if (Status s = TakeDigests(digests, &window); !s.ok()) return s;
  }
  progress_.Advance(asked_.size() + sent_windows_);
  passed_ += asked_.size();
  std::ranges::move(asked_, std::back_inserter(answered_));
  asked_.clear();
  return Ok();
}

// The target may have added pages that it has changed itself.
Status DiskSource::TakeDigests(std::span<const std::byte> answer, Window* window) const {
  PageSet theirs(kWindowPages);
  if (answer.size() < kSetBytes || !theirs.Load(answer.first(kSetBytes)).ok() ||
      !Fits(theirs, disks_[window->disk].pages(), window->index))
    return MisfitDigests();
  const bool adds = theirs.Count() != window->pages.Count();
  const auto digests = answer.subspan(kSetBytes);
  window->pages.Subtract(theirs);
  if (!window->pages.Empty() || digests.size() != theirs.Count() * sizeof(Digest) ||
      (adds && !copies_.empty()))
    return MisfitDigests();
  window->theirs.resize(theirs.Count());
  if (!digests.empty()) std::memcpy(window->theirs.data(), digests.data(), digests.size());
  window->pages = std::move(theirs);
  if (adds) window->own.clear();
  return Ok();
}

// Aside. What the guest writes between a digest and its comparison is noted for the next sweep.
Status DiskSource::Work() {
  std::vector<Window*> undigested;
  size_t pages = 0;
  const auto look_at = [&](Window& window) {
    if (!window.own.empty()) return;
    undigested.push_back(&window);
    pages += window.pages.Count();
  };
  std::ranges::for_each(answered_, look_at);
  std::ranges::for_each(asked_, look_at);
  ForEachWindow(undigested.size(), pages, hurries_.load(std::memory_order_relaxed),
                [&](size_t at) { DigestOwn(undigested[at]); });
  for (const Window* window : undigested) {
    if (!window->failure.ok()) return window->failure;
  }
  for (; !answered_.empty() && questions_.size() < kTurnBytes; answered_.pop_front()) {
    if (Status s = Compare(answered_.front()); !s.ok()) return s;
  }
  return Ok();
}

void DiskSource::DigestOwn(Window* window) const {
  const DiskImage& disk = disks_[window->disk];
  const auto digest = [&](const auto& from) {
    return DigestPages(from, window->index, window->pages, hasher_, &window->own);
  };
  window->failure = copies_.empty() ? digest(disk) : digest(*copies_[window->disk]);
}

Status DiskSource::Compare(const Window& window) {
  const PageSet& pages = window.pages;
  PageSet differing(kWindowPages);
  if (Status s = DifferingPages(pages, window.own, pages, window.theirs, &differing); !s.ok())
    return s;
  figures_.pages += pages.Count();
  figures_.equal += pages.Count() - differing.Count();
  if (differing.Empty()) return Ok();
  const auto read = [&](const auto& from) {
    return ReadPages(from, window.index, differing, &WindowBuffer());
  };
  if (Status s = copies_.empty() ? read(disks_[window.disk]) : read(*copies_[window.disk]); !s.ok())
    return s;
  PagePacker packer(differing);
  while (!packer.Step(WindowBuffer(), kWindowPages)) {
  }
  AddQuestion(InboxKind::kDiskPages, window, packer.packed());
  ++packed_windows_;
  sent_[window.disk].Set(window.index);
  figures_.sent += differing.Count();
  figures_.bytes += packer.packed().size();
  return Ok();
}

}  // namespace falcon

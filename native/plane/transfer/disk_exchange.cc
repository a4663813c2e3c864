#include "plane/transfer/disk_exchange.h"

#include <algorithm>
#include <utility>

#include "os/check.h"
#include "plane/transfer/disk_windows.h"
#include "plane/transfer/transfer_parts.h"

namespace falcon {
namespace {

// Fewer holes are compared: asking for the target's makes it walk its images.
constexpr size_t kHolesWorthAsking = 16;

std::vector<PageSet> NoWindows(const std::vector<DiskPlace>& places) {
  std::vector<PageSet> none;
  none.reserve(places.size());
  for (const DiskPlace& place : places) none.emplace_back(Windows(place.bytes / kPageBytes));
  return none;
}

size_t CountOf(const std::vector<PageSet>& disks) {
  size_t count = 0;
  for (const PageSet& windows : disks) count += windows.Count();
  return count;
}

bool IsSmall(const std::vector<PageSet>& disks) {
  size_t parts = 0;
  for (const PageSet& pages : disks) parts += pages.parts();
  return parts <= kStepParts;
}

Status LoadWindows(std::span<const std::byte> answer, std::vector<PageSet>* disks) {
  for (PageSet& windows : *disks) {
    const size_t bytes = windows.SavedBytes();
    if (answer.size() < bytes || !windows.Load(answer.first(bytes)).ok())
      return {"SYNC_PEER", "the list of changed parts of disks is malformed"};
    answer = answer.subspan(bytes);
  }
  return Ok();
}

}  // namespace

size_t DiskAnswerBytes(const std::vector<DiskPlace>& places) {
  size_t windows = 0;
  for (const DiskPlace& place : places)
    windows += PageSet::SavedBytes(Windows(place.bytes / kPageBytes));
  return std::max(windows,
                  kBatchWindows * (sizeof(DiskItem) + kSetBytes + kWindowPages * sizeof(Digest)));
}

std::unique_ptr<DiskSource> DiskSource::Make(const TransferOptions& options, Aside* aside,
                                             InboxWriter* writer) {
  if (options.disks.empty()) return nullptr;
  const DiskSession session{options.session, aside, &options.parts->inbox, writer, options.key};
  return std::make_unique<DiskSource>(session, options.disks);
}

DiskSource::DiskSource(const DiskSession& session, std::vector<DiskPlace> places)
    : session_(session),
      places_(std::move(places)),
      hasher_(session.key),
      pending_(NoPages(places_)),
      sent_(NoWindows(places_)) {}

Status DiskSource::Open() { return OpenImages(places_, &disks_); }

void DiskSource::Changed(const PageSet& guest, size_t first) {
  UniteDisks(&pending_, guest, first);
}

void DiskSource::Limit(std::span<const std::byte> extents) {
  ungathered_.AddExtents(extents);
  limited_ = true;
}

void DiskSource::Begin(RoundPages which, const TransferBase* since, size_t first, bool still) {
  FALCON_CHECK(!running());
  sweeps_used_ = which != RoundPages::kPending && since == nullptr && !limited_;
  if (which == RoundPages::kSinceBase && since != nullptr)
    ungathered_.AddPages(since->SharedChanges(), first);
  pages_ = std::exchange(pending_, NoPages(places_));
  still_ = still;
  figures_ = {};
  passed_ = planned_ = 0;
  windows_ = holes_ = NoWindows(places_);
  step_ = Phase::kGather;
  Gather();
}

void DiskSource::Gather() {
  if (!ungathered_.Step(&pages_)) return progress_.Advance(1);
  // Even if there is nothing to look for: what was written last may not have left yet.
  step_ = Phase::kUsed;
  aside_does_ =
      session_.aside->Do([this] { failure_ = FindWindows(); }, !sweeps_used_ && IsSmall(pages_));
}

// Aside, unless the sweep is small.
Status DiskSource::FindWindows() {
  if (Status s = sweeps_used_ ? FindUsed() : Ok(); !s.ok()) return s;
  for (size_t disk = 0; disk < pages_.size(); ++disk) windows_[disk] = WindowsOf(pages_[disk]);
  return Ok();
}

bool DiskSource::MakeCopies() {
  std::vector<std::unique_ptr<SparseCopy>> copies;
  for (const DiskImage& disk : disks_) {
    if (copies.emplace_back(SparseCopy::Make(disk.pages())) == nullptr) return false;
  }
  copies_ = std::move(copies);
  pages_ = pending_;
  return true;
}

Status DiskSource::FillCopies(size_t room) {
  for (size_t disk = 0; disk < disks_.size(); ++disk) {
    if (Status s = copies_[disk]->Take(disks_[disk], pages_[disk], &room); !s.ok()) return s;
  }
  return Ok();
}

void DiskSource::Replace(size_t page, const std::byte* content) {
  for (const auto& copy : copies_) {
    if (page < copy->pages()) return copy->Replace(page, content);
    page -= copy->pages();
  }
}

void DiskSource::Zero(PageRun run) {
  size_t first = 0;
  for (const auto& copy : copies_) {
    const size_t from = std::max(run.first, first);
    const size_t end = std::min(run.first + run.count, first + copy->pages());
    if (from < end) copy->Zero({from - first, end - from});
    first += copy->pages();
  }
}

// Aside. What the guest writes for the first time meanwhile is noted by then.
Status DiskSource::FindUsed() {
  for (size_t disk = 0; disk < disks_.size(); ++disk) {
    PageSet used;
    if (Status s = disks_[disk].UsedPages(&used); !s.ok()) return s;
    pages_[disk].Unite(used);
  }
  return Ok();
}

void DiskSource::AskForWindows(DiskAdds adds, Phase next) {
  const DiskRecord record{0, kWhichWindows, static_cast<uint32_t>(adds), still_ ? 1U : 0U};
  const auto bytes = std::as_bytes(std::span(&record, 1));
  session_.writer->Start(session_.session, InboxKind::kDiskAsk, ++question_,
                         {bytes.begin(), bytes.end()});
  step_ = next;
}

Status DiskSource::TakeWindows(std::span<const std::byte> answer) {
  std::vector<PageSet> theirs = NoWindows(places_);
  if (Status s = LoadWindows(answer, &theirs); !s.ok()) return s;
  if (step_ == Phase::kChanges) {
    for (size_t disk = 0; disk < theirs.size(); ++disk) windows_[disk].Unite(theirs[disk]);
    BeginWindows();
    return Ok();
  }
  for (size_t disk = 0; disk < holes_.size(); ++disk) {
    holes_[disk].Subtract(theirs[disk]);
    windows_[disk].Subtract(holes_[disk]);
  }
  BeginPipeline();
  return Ok();
}

// Both sides' changes are known. A discard counts as one, however little of its range had data.
void DiskSource::BeginWindows() {
  // On ZFS a search for holes waits for the pool. The last sweep waits for that only after a
  // discard so large that reading it would take longer.
  const bool may_search = !still_ || CountOf(pages_) > kLargeRoundPages;
  if (may_search && CountOf(windows_) >= kHolesWorthAsking) {
    step_ = Phase::kHoles;
    aside_does_ = session_.aside->Do([this] { FindHoles(); });
    return;
  }
  BeginPipeline();
}

// Aside. What the guest writes into a hole meanwhile is noted for the next sweep.
void DiskSource::FindHoles() {
  for (size_t disk = 0; disk < disks_.size(); ++disk) {
    const DiskImage& image = disks_[disk];
    size_t used = 0;
    for (size_t window = windows_[disk].Next(0); window < windows_[disk].pages();
         window = windows_[disk].Next(window + 1)) {
      const size_t first = window * kWindowPages;
      if (used <= first)
        used = copies_.empty() ? image.NextUsed(first) : copies_[disk]->NextUsed(first);
      if (used >= std::min(first + kWindowPages, image.pages())) holes_[disk].Set(window);
    }
    holes_[disk].Subtract(sent_[disk]);
  }
}

void DiskSource::AfterHoles() {
  if (CountOf(holes_) >= kHolesWorthAsking)
    return AskForWindows(DiskAdds::kUsed, Phase::kTheirUsed);
  BeginPipeline();
}

void DiskSource::BeginPipeline() {
  disk_ = 0;
  window_ = 0;
  planned_ = CountOf(windows_);
  step_ = Phase::kWindows;
  TakeTurn();
}

void DiskSource::EndSweep() {
  questions_ = {};
  const bool small = IsSmall(pages_);
  session_.aside->Do([freed = std::exchange(pages_, NoPages(places_))] {}, small);
  adds_ = DiskAdds::kNothing;
  step_ = Phase::kIdle;
}

Status DiskSource::Step(size_t max_bytes, int* done) {
  if (!running()) return Ok();
  if (!session_.writer->posted()) {
    if (Status s = session_.writer->Step(max_bytes, done); !s.ok()) return s;
  }
  // The buffer of a question is needed for the next.
  if (!session_.writer->idle()) return Ok();
  if (step_ == Phase::kGather) {
    ++*done;
    Gather();
  } else if (step_ == Phase::kWindows) {
    if (Status s = StepPipeline(done); !s.ok()) return s;
  } else if (step_ == Phase::kChanges || step_ == Phase::kTheirUsed) {
    std::optional<std::span<const std::byte>> answer;
    const Status taken =
        session_.inbox->Take(session_.session, InboxKind::kDiskAnswer, question_, &answer);
    if (!taken.ok() || !answer.has_value()) return taken;
    ++*done;
    progress_.Advance(1);
    if (Status s = TakeWindows(*answer); !s.ok()) return s;
  } else {
    if (!aside_does_.done()) return Ok();
    ++*done;
    if (!failure_.ok()) return failure_;
    if (step_ == Phase::kHoles) {
      AfterHoles();
    } else if (adds_ != DiskAdds::kNothing) {
      AskForWindows(adds_, Phase::kChanges);
    } else {
      BeginWindows();
    }
  }
  return running() ? session_.writer->Step(max_bytes, done) : Ok();
}

void DiskSource::AddFigures(RoundFigures* figures) const {
  figures->pages += figures_.pages;
  figures->equal += figures_.equal;
  figures->sent += figures_.sent;
  figures->bytes += figures_.bytes;
}

}  // namespace falcon

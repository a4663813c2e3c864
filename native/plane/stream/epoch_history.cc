#include "plane/stream/epoch_history.h"

#include <algorithm>
#include <bit>
#include <utility>

#include "pages/page_set_layout.h"

namespace falcon {

void EpochHistory::Begin(const GuestShape& shape) {
  if (stamps_ != nullptr && shape == shape_) return;
  Forget();
  shape_ = shape;
  disk_stamp_pages_ =
      std::max(kDiskStampPages, std::bit_ceil((shape.pages - shape.ram_pages) / kDiskStampsMost));
  stamps_ = std::make_unique<PageStamps>(StampOf(shape.pages) + 1);
  reported_ = new_extents_ = PageSet((shape.pages - shape.ram_pages) / kExtentPages + 1);
}

void EpochHistory::Forget() {
  aside_->Destroy(std::move(stamps_));
  lineage_ = {};
  exact_ = false;
  unreported_.reset();
  ForgetExtents();
}

void EpochHistory::ForgetExtents() { reported_ = PageSet(reported_.pages()); }

size_t EpochHistory::StampOf(uint64_t page) const {
  const size_t ram = shape_.ram_pages;
  return page < ram ? page : ram + (page - ram) / disk_stamp_pages_;
}

size_t EpochHistory::PageOf(size_t stamp) const {
  const size_t ram = shape_.ram_pages;
  return stamp < ram ? stamp : std::min(ram + (stamp - ram) * disk_stamp_pages_, shape_.pages);
}

void EpochHistory::Stamp(PageRun run, uint64_t epoch) {
  const size_t first = StampOf(run.first);
  stamps_->Stamp({first, StampOf(run.first + run.count - 1) + 1 - first}, epoch);
}

void EpochHistory::Written(PageRun run, uint64_t epoch) {
  exact_ = false;
  if (run.first >= shape_.pages) return;
  if (stamps_ != nullptr) Stamp(run, epoch);
  if (!unreported_.has_value()) unreported_.emplace(shape_.pages);
  unreported_->SetRun(run);
  if (!shape_.IsDisk(run.first)) return;
  const size_t first = (run.first - shape_.ram_pages) / kExtentPages;
  const size_t last = (run.first + run.count - 1 - shape_.ram_pages) / kExtentPages;
  new_extents_.SetRun({first, last + 1 - first});
}

void EpochHistory::Prefetch(uint64_t page) const {
  if (stamps_ != nullptr && page < shape_.pages) stamps_->Prefetch(StampOf(page));
}

void EpochHistory::ReportExtents() {
  PageSet extents = std::exchange(new_extents_, PageSet(reported_.pages()));
  extents.Subtract(reported_);
  if (extents.Empty()) return;
  reported_.Unite(extents);
  std::vector<uint32_t> runs;
  for (PageRun run = extents.NextRun(0, kMaxPages); run.count > 0;
       run = extents.NextRun(run.first + run.count, kMaxPages))
    runs.insert(runs.end(), {static_cast<uint32_t>(run.first), static_cast<uint32_t>(run.count)});
  const auto bytes = std::as_bytes(std::span(runs));
  events_->Emit(PlaneEvent::Kind::kEpochWrote).bytes.assign(bytes.begin(), bytes.end());
}

void EpochHistory::Complete(const EpochHeader& epoch, Nanoseconds at, uint32_t fed) {
  if (epoch.anchor != 0) {
    ForgetExtents();
    PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kEpochAnchor);
    event.numbers = {epoch.branch, epoch.number, fed};
    event.at = at;
  }
  if (stamps_ == nullptr) return;
  if (lineage_.back().id != epoch.branch)
    lineage_ = {lineage_.back(), {epoch.branch, epoch.number, 0}};
  lineage_.back().last = epoch.number;
}

void EpochHistory::Collected(const PageSet& pages) {
  exact_ = false;
  ForgetExtents();
  if (stamps_ == nullptr) return;
  if (pages.pages() != shape_.pages) return Forget();
  for (PageRun run = pages.NextRun(0, pages.pages()); run.count > 0;
       run = pages.NextRun(run.first + run.count, pages.pages()))
    Stamp(run, last() + 1);
}

std::optional<PageSet> EpochHistory::TakeUnreported() {
  return std::exchange(unreported_, std::nullopt);
}

bool EpochHistory::InLastEpoch(uint64_t page) const {
  return stamps_ != nullptr && page < shape_.ram_pages && stamps_->At(page) >= last();
}

// The memory's parts alone never make it so: a busy guest touches them all in every epoch.
bool EpochHistory::unreported_is_large() const {
  return unreported_.has_value() &&
         unreported_->parts() > ChunksOf(shape_.ram_pages) + 2 * kStepParts;
}

std::optional<PageSet> EpochHistory::ChangedSince(uint64_t epoch, size_t* next) const {
  const auto has = [epoch](const EpochBranch& branch) {
    return branch.id != 0 && branch.first <= epoch && epoch <= branch.last;
  };
  if (std::ranges::none_of(lineage_, has)) return std::nullopt;
  PageSet changed(shape_.pages);
  const std::function<void(PageRun)> add = [&](PageRun stamps) {
    const size_t first = PageOf(stamps.first);
    changed.SetRun({first, PageOf(stamps.first + stamps.count) - first});
  };
  size_t read = 0;
  while (*next < stamps_->groups() && read < kStepStamps && changed.parts() < kStepParts)
    read += stamps_->ForEachAfter(epoch, (*next)++, add);
  if (*next >= stamps_->groups()) *next = 0;
  return changed;
}

}  // namespace falcon

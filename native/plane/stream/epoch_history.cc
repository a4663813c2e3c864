#include "plane/stream/epoch_history.h"

#include <algorithm>
#include <utility>

namespace falcon {

void EpochHistory::Begin(const GuestShape& shape) {
  if (stamps_ != nullptr && shape == shape_) return;
  Forget();
  shape_ = shape;
  stamps_ = std::make_unique<MappedMemory>((StampOf(shape.pages) + 1) * sizeof(uint64_t));
  reported_.assign((shape.pages - shape.ram_pages) / kExtentPages + 1, false);
}

void EpochHistory::Forget() {
  stamps_.reset();
  lineage_ = {};
  unreported_.reset();
  ForgetExtents();
}

void EpochHistory::ForgetExtents() {
  if (std::exchange(disks_written_, false)) reported_.assign(reported_.size(), false);
}

size_t EpochHistory::StampOf(uint64_t page) const {
  const size_t ram = shape_.ram_pages;
  return page < ram ? page : ram + (page - ram) / kDiskStampPages;
}

void EpochHistory::Stamp(PageRun run, uint64_t epoch) {
  std::fill(stamps() + StampOf(run.first), stamps() + StampOf(run.first + run.count - 1) + 1,
            epoch);
}

void EpochHistory::Written(PageRun run, uint64_t epoch) {
  if (run.first >= shape_.pages) return;
  if (stamps_ != nullptr) Stamp(run, epoch);
  if (!unreported_.has_value()) unreported_.emplace(shape_.pages);
  unreported_->SetRun(run);
  if (!shape_.IsDisk(run.first)) return;
  const size_t first = run.first - shape_.ram_pages;
  for (size_t extent = first / kExtentPages; extent * kExtentPages < first + run.count; ++extent) {
    if (reported_[extent]) continue;
    reported_[extent] = true;
    disks_written_ = true;
    new_extents_.push_back(static_cast<uint32_t>(extent));
  }
}

void EpochHistory::ReportExtents() {
  if (new_extents_.empty()) return;
  const auto bytes = std::as_bytes(std::span(new_extents_));
  events_->Emit(PlaneEvent::Kind::kEpochWrote).bytes.assign(bytes.begin(), bytes.end());
  new_extents_.clear();
}

void EpochHistory::Complete(const EpochHeader& epoch) {
  if (epoch.anchor != 0) {
    ForgetExtents();
    events_->Emit(PlaneEvent::Kind::kEpochAnchor).numbers = {epoch.branch, epoch.number};
  }
  if (stamps_ == nullptr) return;
  if (lineage_.back().id != epoch.branch)
    lineage_ = {lineage_.back(), {epoch.branch, epoch.number, 0}};
  lineage_.back().last = epoch.number;
}

void EpochHistory::Collected(const PageSet& pages) {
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

std::optional<PageSet> EpochHistory::ChangedSince(uint64_t epoch) const {
  const auto has = [epoch](const EpochBranch& branch) {
    return branch.id != 0 && branch.first <= epoch && epoch <= branch.last;
  };
  if (std::ranges::none_of(lineage_, has)) return std::nullopt;
  PageSet changed(shape_.pages);
  for (size_t page = 0; page < shape_.ram_pages; ++page) {
    if (stamps()[page] > epoch) changed.Set(page);
  }
  for (size_t page = shape_.ram_pages; page < shape_.pages; page += kDiskStampPages) {
    if (stamps()[StampOf(page)] > epoch)
      changed.SetRun({page, std::min(kDiskStampPages, shape_.pages - page)});
  }
  return changed;
}

}  // namespace falcon

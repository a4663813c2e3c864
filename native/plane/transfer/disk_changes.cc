#include "plane/transfer/disk_changes.h"

#include <algorithm>
#include <array>
#include <cstdint>
#include <cstring>
#include <utility>

#include "os/check.h"

namespace falcon {

void DiskChanges::AddExtents(std::span<const std::byte> extents) {
  constexpr size_t kExtentPages = (size_t{1} << 20) / kPageBytes;
  std::array<uint32_t, 2> run{};
  for (; extents.size() >= sizeof run; extents = extents.subspan(sizeof run)) {
    std::memcpy(run.data(), extents.data(), sizeof run);
    extents_.push_back({run[0] * kExtentPages, run[1] * kExtentPages});
  }
}

void DiskChanges::AddPages(std::shared_ptr<const PageSet> guest, size_t first) {
  FALCON_CHECK(guest_ == nullptr);
  guest_ = std::move(guest);
  first_ = next_page_ = first;
}

bool DiskChanges::Step(std::vector<PageSet>* disks) {
  StepExtents(disks);
  if (guest_ != nullptr) StepPages(disks);
  return empty();
}

void DiskChanges::StepExtents(std::vector<PageSet>* disks) {
  for (size_t runs = 0; runs < kStepParts && !extents_.empty(); ++runs) {
    const PageRun run = extents_.back();
    extents_.pop_back();
    size_t first = 0;
    for (PageSet& disk : *disks) {
      const size_t from = std::max(run.first, first);
      const size_t end = std::min(run.first + run.count, first + disk.pages());
      if (from < end) disk.SetRun({from - first, end - from});
      first += disk.pages();
    }
  }
}

void DiskChanges::StepPages(std::vector<PageSet>* disks) {
  const PageRun step = guest_->NextStep(next_page_);
  size_t first = first_;
  for (PageSet& disk : *disks) {
    disk.UnitePart(*guest_, first, step);
    first += disk.pages();
  }
  next_page_ += step.count;
  if (next_page_ == guest_->pages()) guest_ = nullptr;
}

}  // namespace falcon

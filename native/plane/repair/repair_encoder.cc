#include "plane/repair/repair_encoder.h"

#include <algorithm>
#include <utility>

#include "plane/repair/repair_pace.h"

namespace falcon {
namespace {

constexpr BlockMask kWhole = ~BlockMask{0};

}  // namespace

RepairEncoder::RepairEncoder(RepairReport report, std::unique_ptr<GuestPages> copy,
                             const GuestShape& shape)
    : report_(std::move(report)),
      hasher_(report_.header.key),
      copy_(std::move(copy)),
      shape_(shape),
      superseded_(copy_->numbers().size()) {}

size_t RepairEncoder::PagesWith(const Checkpoint& checkpoint, const DeviceImage& devices) const {
  size_t pages = checkpoint.pages.size() + superseded_.size();
  for (size_t page = 0; page < devices.pages(); ++page)
    pages += devices.ChangedAfter(page, report_.header.devices_epoch) ? 1U : 0U;
  return pages;
}

void RepairEncoder::Zeroed(std::span<const PageRun> ranges) {
  const auto numbers = copy_->numbers();
  for (const PageRun range : ranges) {
    const auto first = std::ranges::lower_bound(numbers, range.first) - numbers.begin();
    const auto end = std::ranges::lower_bound(numbers, range.first + range.count) - numbers.begin();
    std::fill(superseded_.begin() + first, superseded_.begin() + end, true);
  }
}

void RepairEncoder::Read(std::span<const uint64_t> pages, const std::byte* contents,
                         EpochRecords* out) {
  const auto numbers = copy_->numbers();
  for (size_t i = 0; i < pages.size(); ++i) {
    if (GuestShape::IsDevice(pages[i]) || GuestShape::IsRange(pages[i])) continue;
    const auto copied = std::ranges::lower_bound(numbers, pages[i]);
    if (copied != numbers.end() && *copied == pages[i])
      superseded_[static_cast<size_t>(copied - numbers.begin())] = true;
    Encode(pages[i], contents + i * kPageBytes, out);
  }
}

bool RepairEncoder::Step(const DeviceImage& devices, EpochRecords* out) {
  size_t encoded = 0;
  for (; next_copied_ < superseded_.size() && encoded < kRepairPagesPerStep; ++next_copied_) {
    if (superseded_[next_copied_]) continue;
    Encode(copy_->numbers()[next_copied_], copy_->At(next_copied_), out);
    ++encoded;
  }
  for (; next_device_ < devices.pages() && encoded < kRepairPagesPerStep; ++next_device_) {
    if (!devices.ChangedAfter(next_device_, report_.header.devices_epoch)) continue;
    out->Append(PageEncoder::Write(FALCON_CHECKPOINT_DEVICE_PAGE | next_device_, kWhole,
                                   devices.At(next_device_), out->room().data()));
    ++encoded;
  }
  return next_copied_ == superseded_.size() && next_device_ == devices.pages();
}

// The backup has no digests of a page that it has not written.
void RepairEncoder::Encode(uint64_t page, const std::byte* content, EpochRecords* out) {
  const auto reported = std::ranges::lower_bound(report_.pages, page, {}, &ReportedPage::page);
  const bool is_reported = reported != report_.pages.end() && reported->page == page;
  BlockMask mask = is_reported ? hasher_.Update(content, reported->digests) : kWhole;
  if (mask != 0 && shape_.IsDisk(page)) mask = kWhole;
  ++pages_;
  equal_ += mask == 0 ? 1 : 0;
  out->Append(PageEncoder::Write(page, mask, content, out->room().data()));
}

}  // namespace falcon

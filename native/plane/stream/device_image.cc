#include "plane/stream/device_image.h"

#include <cstring>

#include "plane/stream/epoch.h"

namespace falcon {

void DeviceImage::Begin(const Checkpoint& checkpoint, bool whole, uint64_t epoch) {
  known_ = known_ || whole;
  epoch_ = epoch;
  bytes_ = checkpoint.device_bytes;
  epochs_.resize((bytes_ + kPageBytes - 1) / kPageBytes, epoch);
  pages_.resize(epochs_.size() * kPageBytes);
}

void DeviceImage::Read(std::span<const uint64_t> pages, const std::byte* contents) {
  for (size_t i = 0; i < pages.size(); ++i) {
    if (!GuestShape::IsDevice(pages[i])) continue;
    const size_t page = GuestShape::DeviceIndex(pages[i]);
    std::memcpy(&pages_[page * kPageBytes], contents + i * kPageBytes, kPageBytes);
    epochs_[page] = epoch_;
  }
}

const std::byte* DeviceImage::At(size_t page) const { return &pages_[page * kPageBytes]; }

}  // namespace falcon

#include "sim/native/sim_disk.h"

#include <fcntl.h>
#include <unistd.h>

#include <array>
#include <cstring>
#include <random>
#include <utility>

#include "os/check.h"
#include "os/crc32c.h"
#include "pages/disk_image.h"

namespace falcon::addon {

void SimDisk::Open(const std::string& path, size_t bytes, const IntentFile& intents, Clock* clock) {
  FALCON_CHECK(intents_.Open(intents, bytes).ok());
  clock_ = clock;
  file_ = UniqueFd(open(path.c_str(), O_RDWR | O_CLOEXEC));
  FALCON_CHECK(file_.get() >= 0);
  path_ = path;
  slots_ = bytes / kSlotBytes;
}

size_t SimDisk::pages() const { return slots_ * kSlotBytes / kPageBytes; }

uint32_t SimDisk::Read(size_t slot) const {
  if (slot >= slots_) return 0;
  uint32_t value = 0;
  const auto at = static_cast<off_t>(slot * kSlotBytes);
  FALCON_CHECK(pread(file_.get(), &value, sizeof value, at) == sizeof value);
  return value;
}

void SimDisk::Write(size_t slot, uint32_t value) {
  if (slot >= slots_) return;
  intents_.Add({slot * kSlotBytes / kPageBytes, 1}, clock_->Now());
  FALCON_CHECK(intents_.Store().ok());
  unflushed_.try_emplace(slot, Read(slot));
  Store(slot, value);
  dirty_.insert(slot * kSlotBytes / kPageBytes);
}

void SimDisk::Store(size_t slot, uint32_t value) {
  const auto at = static_cast<off_t>(slot * kSlotBytes);
  FALCON_CHECK(pwrite(file_.get(), &value, sizeof value, at) == sizeof value);
}

size_t SimDisk::LosePower(uint64_t seed) {
  std::mt19937_64 random(seed);
  size_t lost = 0;
  for (const auto& [slot, flushed] : std::exchange(unflushed_, {})) {
    if (random() % 2 == 0) continue;
    Store(slot, flushed);
    ++lost;
  }
  return lost;
}

std::set<size_t> SimDisk::TakeDirty() { return std::exchange(dirty_, {}); }

void SimDisk::ReadPage(size_t page, std::byte* into) const {
  const auto at = static_cast<off_t>(page * kPageBytes);
  FALCON_CHECK(pread(file_.get(), into, kPageBytes, at) == kPageBytes);
}

uint32_t SimDisk::Checksum() const {
  if (!file_.valid()) return 0;
  // Reused: allocating it for each checkpoint would take longer than the rest.
  static thread_local std::vector<std::byte> pages;
  FALCON_CHECK(ReadSparseImage(path_, &pages).ok());
  return Crc32c(pages);
}

Status ReadSparseImage(const std::string& path, std::vector<std::byte>* pages) {
  static constexpr std::array<std::byte, kPageBytes> kZero{};
  DiskImage image;
  if (Status s = DiskImage::Open(path, &image); !s.ok()) return s;
  PageSet used;
  if (Status s = image.UsedPages(&used); !s.ok()) return s;
  pages->clear();
  std::array<std::byte, kPageBytes> content{};
  for (size_t page = used.Next(0); page < used.pages(); page = used.Next(page + 1)) {
    if (Status s = image.Read(page, content); !s.ok()) return s;
    if (std::memcmp(content.data(), kZero.data(), kPageBytes) == 0) continue;
    const auto number = static_cast<uint32_t>(page);
    const auto head = std::as_bytes(std::span(&number, 1));
    pages->insert(pages->end(), head.begin(), head.end());
    pages->insert(pages->end(), content.begin(), content.end());
  }
  return Ok();
}

}  // namespace falcon::addon

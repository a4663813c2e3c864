// The RAM of a passive backup. While QEMU tests a checkpoint, the RAM has to stay at that epoch,
// since devices check their state against it. Later epochs are then applied to copies of their
// pages, so that they can still be acknowledged.
#pragma once

#include <array>
#include <cstddef>
#include <memory>
#include <span>
#include <unordered_map>
#include <utility>

#include "pages/guest_memory.h"
#include "plane/stream/epoch.h"

namespace falcon {

class StandbyMemory {
 public:
  explicit StandbyMemory(std::shared_ptr<GuestMemory> memory) : memory_(std::move(memory)) {}

  // Those of other pages than the RAM's are ignored.
  void Apply(std::span<const PageChange> changes);
  // Only while no copy is left.
  void Hold();
  void Release() { held_ = false; }
  // After Release: moves so many copies to the RAM at most. Returns how many it were.
  size_t Drain(size_t most);

  // Of a page that is newer than the RAM's; otherwise null.
  [[nodiscard]] const std::byte* CopyOf(uint64_t page) const;
  [[nodiscard]] bool held() const { return held_; }
  [[nodiscard]] size_t copies() const { return copies_.size(); }

 private:
  [[nodiscard]] std::byte* At(uint64_t page) const { return &memory_->ram()[page * kPageBytes]; }
  [[nodiscard]] std::byte* Newest(uint64_t page);
  void ApplyInPlace(std::span<const PageChange> changes);

  std::shared_ptr<GuestMemory> memory_;
  bool held_ = false;
  std::unordered_map<uint64_t, std::array<std::byte, kPageBytes>> copies_;
};

}  // namespace falcon

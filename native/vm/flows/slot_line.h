// Slots in a line, oldest first, each at most once.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

namespace falcon {

class SlotLine {
 public:
  explicit SlotLine(size_t slots) : slots_(slots), in_(slots, 0) {}

  void Push(uint32_t slot) {
    if (in_[slot] != 0) return;
    in_[slot] = 1;
    slots_[(first_ + count_++) % slots_.size()] = slot;
  }
  void Pop() {
    in_[slots_[first_]] = 0;
    first_ = (first_ + 1) % slots_.size();
    --count_;
  }
  void Clear() {
    while (count_ > 0) Pop();
  }
  [[nodiscard]] bool Has(uint32_t slot) const { return in_[slot] != 0; }
  [[nodiscard]] size_t count() const { return count_; }
  [[nodiscard]] uint32_t Front() const { return slots_[first_]; }
  // The slot that stands `place` behind the front.
  [[nodiscard]] uint32_t At(size_t place) const { return slots_[(first_ + place) % slots_.size()]; }

 private:
  std::vector<uint32_t> slots_;
  std::vector<uint8_t> in_;
  size_t first_ = 0, count_ = 0;
};

}  // namespace falcon

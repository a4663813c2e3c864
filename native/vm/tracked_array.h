// A fixed array that records which elements may have changed. Edit is the only way to a mutable
// element, so no change can be missed, provided that no reference is kept across TakeChanged.
#pragma once

#include <algorithm>
#include <span>
#include <vector>

#include "vm/flows/slot_line.h"

namespace falcon {

template <typename T>
class TrackedArray {
 public:
  explicit TrackedArray(size_t size) : elements_(size), changed_(size) {}

  [[nodiscard]] size_t size() const { return elements_.size(); }
  [[nodiscard]] std::span<const T> view() const { return elements_; }
  [[nodiscard]] const T& operator[](size_t index) const { return elements_[index]; }
  [[nodiscard]] T& Edit(size_t index) {
    changed_.Push(static_cast<uint32_t>(index));
    return elements_[index];
  }
  void Fill(const T& value) {
    for (size_t i = 0; i < size(); ++i) Edit(i) = value;
  }

  // Calls take(index, element) for the elements edited since the last call, or for `all`, in
  // ascending order. What `take` does to the element does not count as a change.
  template <typename Take>
  void TakeChanged(bool all, Take take) {
    order_.resize(all ? size() : changed_.count());
    for (uint32_t i = 0; i < order_.size(); ++i) order_[i] = all ? i : changed_.At(i);
    std::ranges::sort(order_);
    changed_.Clear();
    for (const uint32_t index : order_) take(index, elements_[index]);
  }

 private:
  std::vector<T> elements_;
  SlotLine changed_;
  std::vector<uint32_t> order_;
};

}  // namespace falcon

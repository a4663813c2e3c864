// Zeroed memory of whole pages that children do not inherit: a page that a child shares would be
// copied away from under a device that reads it. Also cheap until it is touched. A guard page
// on either side stops an overrun.
#pragma once

#include <cstddef>
#include <span>

namespace falcon {

class MappedMemory {
 public:
  explicit MappedMemory(size_t bytes);
  ~MappedMemory();
  MappedMemory(const MappedMemory&) = delete;
  MappedMemory& operator=(const MappedMemory&) = delete;

  [[nodiscard]] std::byte* data() const { return base_; }
  [[nodiscard]] std::span<std::byte> bytes() const { return {data(), bytes_}; }

 private:
  std::byte* base_;
  size_t bytes_;
};

}  // namespace falcon

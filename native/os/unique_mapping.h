// An owned memory mapping, readable and writable.
#pragma once

#include <sys/mman.h>

#include <cstddef>
#include <memory>
#include <span>

namespace falcon {

inline void UnmapAtOnce(std::span<std::byte> mapping) { munmap(mapping.data(), mapping.size()); }

// One that may be as large as a guest needs Unmap (os/unmap.h).
template <auto Release = UnmapAtOnce>
class UniqueMapping {
 public:
  // False: see errno.
  [[nodiscard]] bool Map(size_t bytes, int flags, int fd = -1) {
    void* at = mmap(nullptr, bytes, PROT_READ | PROT_WRITE, flags, fd, 0);
    if (at == MAP_FAILED) return false;
    base_ = {static_cast<std::byte*>(at), Deleter{bytes}};
    return true;
  }

  [[nodiscard]] std::byte* data() const { return base_.get(); }
  [[nodiscard]] std::span<std::byte> bytes() const {
    return {data(), base_ ? base_.get_deleter().bytes : 0};
  }

 private:
  struct Deleter {
    size_t bytes;
    void operator()(std::byte* base) const { Release({base, bytes}); }
  };
  std::unique_ptr<std::byte, Deleter> base_;
};

}  // namespace falcon

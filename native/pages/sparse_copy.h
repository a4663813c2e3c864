// A copy of some pages of a guest's memory or disk, each at its own offset. The others take no
// room.
#pragma once

#include <cstddef>
#include <memory>
#include <span>

#include "os/status.h"
#include "pages/disk_image.h"
#include "pages/page_set.h"

namespace falcon {

class SparseCopy {
 public:
  // Null: the host does not grant so much address space.
  static std::unique_ptr<SparseCopy> Make(size_t pages);
  ~SparseCopy();
  SparseCopy(const SparseCopy&) = delete;
  SparseCopy& operator=(const SparseCopy&) = delete;

  void Take(std::span<const std::byte> memory, const PageSet& pages);
  // Errors: DISK_FAILED; SYNC_MEMORY if more than *room of them have data. That shrinks by them.
  Status Take(const DiskImage& disk, const PageSet& pages, size_t* room);
  void Replace(size_t page, const std::byte* content);
  // For Read and NextUsed.
  void Zero(PageRun run);

  [[nodiscard]] std::span<const std::byte> bytes() const { return bytes_; }
  // As DiskImage's.
  [[nodiscard]] size_t pages() const { return filled_.pages(); }
  [[nodiscard]] size_t NextUsed(size_t page) const { return filled_.Next(page); }
  Status Read(size_t page, std::span<std::byte> into) const;

 private:
  explicit SparseCopy(std::span<std::byte> bytes)
      : bytes_(bytes), filled_(bytes.size() / kPageBytes) {}
  [[nodiscard]] std::span<std::byte> BytesOf(PageRun run) const {
    return bytes_.subspan(run.first * kPageBytes, run.count * kPageBytes);
  }

  std::span<std::byte> bytes_;
  PageSet filled_;
};

}  // namespace falcon

// A disk of the guest, as this host has it: a raw image or a block device that QEMU has open, too.
//
// Both read through the host's page cache, and each sees what the other has written. Calls wait for
// the disk: not for the reactor thread.
#pragma once

#include <algorithm>
#include <cstddef>
#include <span>
#include <string>

#include "os/status.h"
#include "os/unique_fd.h"
#include "pages/direct_write.h"
#include "pages/page_set.h"

namespace falcon {

// QEMU's log of a disk has whole words (native/qemu/migration/falcon-disk.c).
inline constexpr size_t kDiskUnitBytes = 64 * kPageBytes;

class DiskImage {
 public:
  // Errors: DISK_FAILED (also: it is neither a file nor a block device, or no multiple of
  // `unit_bytes`).
  static Status Open(const std::string& path, DiskImage* image, size_t unit_bytes = kDiskUnitBytes);

  [[nodiscard]] const std::string& path() const { return path_; }
  [[nodiscard]] size_t pages() const { return pages_; }
  // What is behind so many pages is no part of the disk.
  void Limit(size_t pages) { pages_ = std::min(pages_, pages); }

  // The pages that are no holes of the file; of a block device all. The others are zero. Errors:
  // DISK_FAILED.
  Status UsedPages(PageSet* used) const;
  // The first page from `page` on that may be no hole; pages() if there is none.
  [[nodiscard]] size_t NextUsed(size_t page) const;
  // What the host's page cache has of them is read from the disk again, if it was not changed.
  void Forget(size_t page, size_t count) const;
  // As many pages as there is room for. Errors: DISK_FAILED.
  Status Read(size_t page, std::span<std::byte> into) const;
  // Long runs of zeros become holes.
  Status Write(size_t page, std::span<const std::byte> from);
  // Takes room for later writes, where the file system can, and changes no content. Errors:
  // DISK_FAILED.
  Status Reserve(PageRun run);
  // As a hole, where the file system or the device can. Errors: DISK_FAILED.
  Status Zero(PageRun run);
  // What was written survives a loss of power. Errors: DISK_FAILED.
  Status Force();
  // Waits only for the write-back before. Errors: as Force, also those of that write-back.
  Status BeginWriteBack();
  // At most kDirectWritePages. A full set also waits for the disk. Errors: as Force.
  Status WriteScattered(std::span<const PageWrite> writes);
  [[nodiscard]] bool writes_directly() const { return writes_directly_; }

 private:
  Status AfterWriteBack(int result);
  Status WriteBytes(size_t at, std::span<const std::byte> from);
  [[nodiscard]] bool MakeHole(size_t at, size_t bytes);
  [[nodiscard]] Status Failed(const char* what, int error) const;

  UniqueFd fd_;
  std::string path_;
  size_t pages_ = 0;
  bool has_holes_ = false;
  bool writes_directly_ = false;
};

}  // namespace falcon

// Reads a set of pages from a file of runs, such as QEMU's dirty log, in pieces of a bounded size.
#pragma once

#include <sys/stat.h>

#include <cstddef>
#include <span>
#include <string>

#include "os/status.h"
#include "os/unique_fd.h"
#include "pages/page_set.h"

namespace falcon {

// The file's content may be made up. All errors are PAGE_SET.
class PageSetReader {
 public:
  Status Open(const std::string& path, size_t pages);
  // Reads the next piece. Fails if the file has been rewritten since Open.
  Status Next(PageSet* piece);
  // After Next: that was the last piece.
  [[nodiscard]] bool finished() const { return offset_ == size(); }

 private:
  [[nodiscard]] size_t size() const { return static_cast<size_t>(opened_.st_size); }
  [[nodiscard]] Status Misfit() const;
  Status Read(std::span<std::byte> into) const;

  std::string path_;
  size_t pages_ = 0;
  UniqueFd file_;
  struct stat opened_ {};
  size_t offset_ = 0;
};

}  // namespace falcon

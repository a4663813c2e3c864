// Loops over system calls on files. Each returns 0 or an errno.
#pragma once

#include <unistd.h>

#include <algorithm>
#include <cerrno>

#include "pages/page_set.h"

namespace falcon {

// `call` is pread or pwrite.
template <typename Byte>
int ReadOrWriteAll(auto call, int fd, size_t at, std::span<Byte> bytes) {
  for (size_t done = 0; done < bytes.size();) {
    const ssize_t n = call(fd, &bytes[done], bytes.size() - done, static_cast<off_t>(at + done));
    if (n < 0 && errno == EINTR) continue;
    if (n <= 0) return n < 0 ? errno : EIO;
    done += static_cast<size_t>(n);
  }
  return 0;
}

// Adds the pages that are not holes in the file.
inline int FindDataPages(int fd, PageSet* found) {
  const auto end = static_cast<off_t>(found->pages() * kPageBytes);
  for (off_t at = 0; at < end;) {
    const off_t data = lseek(fd, at, SEEK_DATA);
    if (data < 0) return errno == ENXIO ? 0 : errno;
    if (data >= end) break;
    const off_t hole = lseek(fd, data, SEEK_HOLE);
    if (hole < 0) return errno;
    // The guest may have discarded the page between the two calls.
    at = std::clamp(hole, data + 1, end);
    const size_t first = static_cast<size_t>(data) / kPageBytes;
    found->SetRun({first, (static_cast<size_t>(at) - 1) / kPageBytes - first + 1});
  }
  return 0;
}

}  // namespace falcon

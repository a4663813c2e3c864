#include "pages/extent_digests.h"

#include <fcntl.h>
#include <sys/stat.h>

#include <algorithm>
#include <vector>

#include "pages/file_io.h"

namespace falcon {
namespace {

// A block device has no size here, and no holes.
size_t HolesFrom(int fd, off_t at) {
  struct stat file {};
  if (fstat(fd, &file) != 0 || at >= file.st_size) return 0;
  const off_t data = lseek(fd, at, SEEK_DATA);
  if (data < 0 && errno != ENXIO) return 0;
  return static_cast<size_t>((data < 0 ? file.st_size : data) - at) / kScrubExtentBytes;
}

}  // namespace

ExtentDigests DigestExtent(int fd, size_t extent) {
  static const PageHasher kHasher;
  const size_t at = extent * kScrubExtentBytes;
  const auto advise = [&](int advice) {
    (void)posix_fadvise(fd, static_cast<off_t>(at), kScrubExtentBytes, advice);
  };
  std::vector<std::byte> bytes(kScrubExtentBytes);
  advise(POSIX_FADV_RANDOM);
  advise(POSIX_FADV_DONTNEED);
  const bool is_read = ReadOrWriteAll(pread, fd, at, std::span(bytes)) == 0;
  ExtentDigests found;
  for (size_t page = 0; page < found.pages.size(); ++page) {
    const auto content = std::span(bytes).subspan(page * kPageBytes, kPageBytes);
    if (is_read || ReadOrWriteAll(pread, fd, at + page * kPageBytes, content) == 0) {
      found.pages[page] = kHasher.Page(content.data());
    } else {
      found.pages[page].fill(std::byte{0xFF});
    }
  }
  advise(POSIX_FADV_DONTNEED);
  if (std::ranges::all_of(found.pages, [](const Digest& one) { return one == Digest{}; }))
    found.holes = HolesFrom(fd, static_cast<off_t>(at + kScrubExtentBytes));
  return found;
}

}  // namespace falcon

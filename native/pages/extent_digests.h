// Reads an extent of a disk for a scrub (docs/internals/scrub.md). Calls wait for the disk.
#pragma once

#include <array>
#include <cstddef>

#include "pages/digest.h"

namespace falcon {

inline constexpr size_t kScrubExtentBytes = size_t{1} << 20;

struct ExtentDigests {
  // Under a fixed key, because members store them. A page that cannot be read has all bits set.
  std::array<Digest, kScrubExtentBytes / kPageBytes> pages{};
  // So many extents behind this one are holes. Only counted behind an extent of zeros, since ZFS
  // syncs its pool before it answers.
  size_t holes = 0;
};

// Reads the medium, not the host's page cache, and leaves nothing there.
[[nodiscard]] ExtentDigests DigestExtent(int fd, size_t extent);

}  // namespace falcon

// Writes scattered pages with O_DIRECT and Linux AIO. For data that is fsynced at once, the page
// cache would only double the CPU time.
#pragma once

#include <cstddef>
#include <span>

namespace falcon {

struct PageWrite {
  size_t page;
  const std::byte* content;
};

inline constexpr size_t kDirectWritePages = 256;

[[nodiscard]] bool AllowsDirectWrites(int fd);

// Adjacent pages share a request.
// Returns when no write is in flight. False: any of them may be missing or torn.
[[nodiscard]] bool WriteDirectly(int fd, std::span<const PageWrite, kDirectWritePages> writes);

}  // namespace falcon

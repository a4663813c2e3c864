// Encodes pages at the end of a buffer that grows.
#pragma once

#include <vector>

#include "plane/stream/epoch.h"

namespace falcon::test {

inline void AppendPages(PageEncoder& encoder, std::span<const uint64_t> pages,
                        const std::byte* contents, const GuestShape& shape,
                        std::vector<std::byte>* out) {
  const size_t before = out->size();
  out->resize(before + pages.size() * PageEncoder::kPageBytesMax);
  out->resize(before + encoder.Encode(pages, contents, shape, std::span(*out).subspan(before)));
}

}  // namespace falcon::test

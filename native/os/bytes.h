// Building a message out of its parts.
#pragma once

#include <cstddef>
#include <span>
#include <vector>

namespace falcon {

inline void Append(std::vector<std::byte>* to, std::span<const std::byte> bytes) {
  to->insert(to->end(), bytes.begin(), bytes.end());
}

}  // namespace falcon

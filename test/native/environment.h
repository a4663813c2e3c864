// Seeds and sizes that a run of a test program may choose.
#pragma once

#include <cstdint>
#include <cstdlib>

namespace falcon::test {

inline uint64_t FromEnvironment(const char* name, uint64_t otherwise) {
  const char* text = std::getenv(name);
  return text == nullptr ? otherwise : std::strtoull(text, nullptr, 10);
}

}  // namespace falcon::test

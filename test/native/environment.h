// Seeds and sizes that a run of a test program may choose.
#pragma once

#include <cstdint>
#include <cstdlib>

namespace falcon::test {

inline uint64_t FromEnvironment(const char* name, uint64_t otherwise) {
  const char* text = std::getenv(name);
  return text == nullptr ? otherwise : std::strtoull(text, nullptr, 10);
}

// `make test` sets FALCON_FEWER_ROUNDS=1 and runs a quarter of so many rounds. test/long runs all.
template <typename Count>
Count ShareOf(Count rounds) {
  return FromEnvironment("FALCON_FEWER_ROUNDS", 0) == 1 ? (rounds + 3) / 4 : rounds;
}

}  // namespace falcon::test

// A fuzz target reads its input as a script: steps, each with its numbers and bytes. It states its
// properties with FALCON_CHECK. Inputs may ask for their checksums to be made right, so that
// mutations get past them.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <span>
#include <string_view>
#include <type_traits>
#include <vector>

#include "os/check.h"

namespace falcon::fuzz {

using Bytes = std::vector<std::byte>;

// Past its end, an input gives zeros and empty chunks.
class Input {
 public:
  explicit Input(std::span<const std::byte> bytes) : rest_(bytes) {}

  [[nodiscard]] bool empty() const { return rest_.empty(); }

  template <typename T>
  T Take() {
    static_assert(std::is_trivially_copyable_v<T>);
    T value{};
    std::ranges::copy(Skip(sizeof value), std::as_writable_bytes(std::span(&value, 1)).begin());
    return value;
  }
  // One of an enumeration that ends with kCount.
  template <typename Enum>
  Enum Choose() {
    return static_cast<Enum>(Take<uint8_t>() % static_cast<uint8_t>(Enum::kCount));
  }
  // Mostly true, so that most mutations keep it.
  bool Usually() { return Take<uint8_t>() != 0; }
  // A copy of its exact size, so that the address sanitizer sees an access beyond it.
  Bytes Chunk() {
    const auto bytes = Skip(Take<uint16_t>());
    return {bytes.begin(), bytes.end()};
  }

 private:
  std::span<const std::byte> Skip(size_t count) {
    const auto bytes = rest_.first(std::min(count, rest_.size()));
    rest_ = rest_.subspan(bytes.size());
    return bytes;
  }

  std::span<const std::byte> rest_;
};

// Writes what an Input reads.
class Seed {
 public:
  template <typename T>
  Seed& Put(const T& value) {
    return Append(std::as_bytes(std::span(&value, 1)));
  }
  Seed& Chunk(std::span<const std::byte> bytes) {
    FALCON_CHECK(bytes.size() <= UINT16_MAX);
    return Put(static_cast<uint16_t>(bytes.size())).Append(bytes);
  }
  [[nodiscard]] const Bytes& bytes() const { return bytes_; }

 private:
  Seed& Append(std::span<const std::byte> bytes) {
    bytes_.insert(bytes_.end(), bytes.begin(), bytes.end());
    return *this;
  }

  Bytes bytes_;
};

struct Target {
  std::string_view name;
  void (*run)(Input input);
  std::vector<Seed> (*seeds)();
};

extern const Target kFrames, kEntries, kWal, kRings, kCheckpoints, kFabric, kHandshake;
inline const std::array kTargets = {&kFrames,      &kEntries, &kWal,      &kRings,
                                    &kCheckpoints, &kFabric,  &kHandshake};

}  // namespace falcon::fuzz

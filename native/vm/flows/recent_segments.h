// Recognises a segment that is sent again, by its connection and its sequence number. It has a
// fixed size, forgets by chance, and is in no checkpoint.
#pragma once

#include <cstdint>
#include <vector>

#include "os/hash.h"
#include "vm/flows/flow.h"

namespace falcon {

class RecentSegments {
 public:
  explicit RecentSegments(uint64_t seed) : seed_(seed), places_(kPlaces) {}

  void Add(const FlowKey& key, Seq seq) {
    const uint64_t name = NameOf(key, seq);
    places_[(name >> 32) % kPlaces] = name;
  }
  [[nodiscard]] bool Has(const FlowKey& key, Seq seq) const {
    const uint64_t name = NameOf(key, seq);
    return places_[(name >> 32) % kPlaces] == name;
  }

 private:
  static constexpr size_t kPlaces = 8192;

  [[nodiscard]] uint64_t NameOf(const FlowKey& key, Seq seq) const {
    return HashBytes(std::as_bytes(std::span(&key, 1)), seed_ + seq) | 1;
  }

  uint64_t seed_;
  std::vector<uint64_t> places_;
};

}  // namespace falcon
